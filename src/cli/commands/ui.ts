import { resolve } from 'node:path';

import { openPlace } from '../../api/directory/cluster.js';
import { hostedClusters } from '../../hosts/unit.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { type KnownVm, knownVms, nameOfVm } from '../../operations/known-vms.js';
import { isoDirectories } from '../../ui/iso-images.js';
import type { Command } from '../command.js';

const portMax = 65_535;

export const ui: Command = {
  name: 'ui',
  summary: 'serve a live web page and an HTTP API on loopback',
  about:
    'Shows protection, usage, devices, backups, events and console in a browser, until ctrl-C. It listens on 127.0.0.1\n' +
    'and prints an address with a token that is new at each start. From another machine, use Cockpit or an SSH tunnel.\n' +
    'Without DIR it shows every VM of falcon list.',
  place: hostedClusters,
  options: {
    port: { type: 'string', value: 'PORT', fallback: '8470', help: 'the TCP port; 0 takes a free one' },
    'allow-writes': {
      type: 'boolean',
      help: 'allow power, backup, snapshot, revert, CD-ROM, leadership transfer and console input',
    },
    'iso-dir': {
      type: 'string',
      multiple: true,
      value: 'DIRECTORY',
      help: "offer the ISO images in it [libvirt's and Proxmox VE's directories]",
    },
    json: { type: 'boolean', help: 'print url, origin and token as a JSON object' },
  },
  async run(directory, options, output) {
    const port = parsePort(options.needed('port'));
    const writable = options.flag('allow-writes');
    const list = directory === hostedClusters ? knownVms : oneVm(directory);
    // No other command pays for loading the server.
    const { Monitors } = await import('../../ui/monitors.js');
    const { startUiServer } = await import('../../ui/server.js');
    const named = options.all('iso-dir').map((path) => resolve(path));
    const monitors = new Monitors(list, {
      writable,
      isoDirectories: named.length > 0 ? named : isoDirectories,
    });
    await monitors.poll();
    const server = await startUiServer(monitors, port);
    const interrupt = new Interrupt();
    const { origin, token } = server;
    const url = `${origin}/#token=${token}`;
    output.out(options.flag('json') ? JSON.stringify({ url, origin, token }) : url);
    output.say(
      `${writable ? 'writes are allowed' : 'read-only'}; keep the address secret; ctrl-C stops the server`,
    );
    while (interrupt.signal === null) {
      void monitors.poll();
      await interrupt.pause(bounds.uiPollMs);
    }
    interrupt.dispose();
    await server.close();
    monitors.close();
    return exitCodes.ok;
  },
};

/** Errors: those of openPlace. */
function oneVm(directory: string): () => KnownVm[] {
  const { directory: real, config } = openPlace(directory);
  const { cluster } = config;
  return () => [{ cluster, name: nameOfVm({ directory: real, config }), directory: real }];
}

function parsePort(text: string): number {
  if (!/^\d{1,5}$/.test(text) || Number(text) > portMax)
    throw new FalconError(
      'USAGE',
      `--port must be a number from 0 to ${portMax}, not ${JSON.stringify(text)}`,
    );
  return Number(text);
}
