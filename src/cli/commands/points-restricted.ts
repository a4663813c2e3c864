import { existsSync } from 'node:fs';
import { basename, dirname, resolve } from 'node:path';

import { FalconError } from '../../lib/errors.js';
import { splitQuoted } from '../../lib/shell.js';
import { isRepository } from '../../operations/archive/repository-directory.js';
import type { Retention } from '../../operations/archive/retention.js';
import { type Command, helpRequested, parseCommandLine } from '../command.js';
import { receiveOrderOf, retentionOf, retentionOptions } from '../repository-options.js';
import { pointsStatus } from './points-status.js';
import { pointsList, pointsReceive, pointsSend, pointsVerify, receive } from './points.js';

/** None of them removes a point, except by the retention that the target sets. */
const allowed: readonly Command[] = [pointsList, pointsStatus, pointsVerify, pointsSend, pointsReceive];

export const pointsRestricted: Command = {
  name: 'points restricted',
  summary: 'serve a repository that its clients cannot delete from',
  about:
    'The forced command of an ssh key in authorized_keys. The key can add, list, verify and read the points of the\n' +
    "repository DIR, or of those directly below DIR, and do nothing else. New points are dated by this machine's clock,\n" +
    'and expire by these options alone. Without them all points are kept.',
  options: retentionOptions,
  run(given, options, output) {
    const retention = retentionOf(options);
    const [program, family, verb, ...rest] = splitQuoted(process.env['SSH_ORIGINAL_COMMAND'] ?? '') ?? [];
    const command = allowed.find(({ name }) => program === 'falcon' && name === `${family} ${verb}`);
    const request = command && parseCommandLine(command, rest);
    if (command === undefined || request === undefined || request === helpRequested)
      throw new FalconError(
        'HOST_RESTRICTED',
        'this key can only add and read points; remove them on the machine that has the repository',
      );
    if (command === pointsStatus && request.options.isTyped('via'))
      throw new FalconError('HOST_RESTRICTED', 'this key reaches no other machine');
    const directory = requireWithin(resolve(given), request.directory);
    if (command !== pointsReceive) return command.run(directory, request.options, output);
    const order = receiveOrderOf(request.options);
    return receive(
      directory,
      { ...order, retention, isClosed: true },
      output,
      shortfall(order.retention, retention),
    );
  },
};

/** Errors: HOST_RESTRICTED. */
function requireWithin(root: string, directory: string): string {
  const isBelow =
    dirname(directory) === root &&
    /^\w[\w.-]*$/.test(basename(directory)) &&
    existsSync(root) &&
    !isRepository(root);
  if (directory === root || isBelow) return resolve(directory);
  throw new FalconError('HOST_RESTRICTED', `this key is for ${root}, not for ${directory}`);
}

/** The client would otherwise rely on points that are gone. */
function shortfall(wanted: Retention | null, own: Retention | null): string[] {
  if (wanted === null || own === null) return [];
  if (own.keepDaily >= wanted.keepDaily && own.keepWeekly >= wanted.keepWeekly) return [];
  return [
    `warning: the target keeps only ${own.keepDaily} daily and ${own.keepWeekly} weekly points; its forced command sets that`,
  ];
}
