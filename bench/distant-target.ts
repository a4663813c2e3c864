/** A closed repository behind a real sshd and a slow link (slow-link.py), in two network namespaces of their own. */
import { spawn } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { execute, outputOf, Session } from '../test/chaos/programs.js';
import { assert } from '../src/lib/assert.js';
import { repositoryRoot } from '../src/lib/root.js';
import { waitUntil } from '../src/lib/time.js';

const addresses = { near: '192.0.2.1', far: '192.0.2.2' } as const;
const startMs = 10_000;

export interface Traffic {
  /** With the headers of IP, TCP and ssh. */
  readonly sentBytes: number;
  readonly receivedBytes: number;
}

export interface DistantTarget {
  /** As `--repository` takes it. */
  readonly target: string;
  /** Optionally breaks or restores the link. */
  traffic(state?: 'down' | 'up'): Promise<Traffic>;
}

export interface LinkShape {
  readonly mbit: number;
  readonly roundTripMs: number;
}

/** Sets FALCON_SSH. The repository is `folder`/shop. */
export async function startDistantTarget(
  owner: { teardown(handler: () => unknown): void },
  folder: string,
  { mbit, roundTripMs }: LinkShape,
): Promise<DistantTarget> {
  const namespaceOf = (side: string): string => `falcon-link-${process.pid}-${side}`;
  for (const side of Object.keys(addresses)) {
    await outputOf(['ip', 'netns', 'add', namespaceOf(side)]);
    owner.teardown(() => execute(['ip', 'netns', 'delete', namespaceOf(side)]));
  }
  const program = ['python3', join(repositoryRoot, 'bench/slow-link.py'), `${mbit}`, `${roundTripMs}`];
  const link = new Session(['ip', 'netns', 'exec', namespaceOf('near'), ...program]);
  owner.teardown(() => link.close());
  await link.request('up');
  await outputOf(['ip', '-n', namespaceOf('near'), 'link', 'set', 'far0', 'netns', namespaceOf('far')]);
  for (const [side, address] of Object.entries(addresses)) {
    await outputOf(['ip', '-n', namespaceOf(side), 'address', 'add', `${address}/30`, 'dev', `${side}0`]);
    await outputOf(['ip', '-n', namespaceOf(side), 'link', 'set', `${side}0`, 'up']);
  }

  const { server, client } = await writeSshFiles(folder);
  mkdirSync('/run/sshd', { recursive: true });
  const sshd = spawn('ip', ['netns', 'exec', namespaceOf('far'), '/usr/sbin/sshd', '-D', '-f', server]);
  owner.teardown(() => sshd.kill());
  const listens = async (): Promise<boolean> =>
    (await outputOf(['ss', '-N', namespaceOf('far'), '-Hltn'])) !== '';
  assert(await waitUntil(listens, { timeoutMs: startMs, everyMs: 100 }), 'sshd does not listen');
  process.env['FALCON_SSH'] = `ip netns exec ${namespaceOf('near')} ssh -F ${client}`;
  return {
    target: `${addresses.far}:${join(folder, 'shop')}`,
    async traffic(state) {
      const [sentBytes = 0, receivedBytes = 0] = (await link.request(state ?? '')).split(' ').map(Number);
      return { sentBytes, receivedBytes };
    },
  };
}

/** Returns the paths of the two configurations. */
async function writeSshFiles(folder: string): Promise<{ server: string; client: string }> {
  const write = (name: string, ...lines: string[]): string => {
    writeFileSync(join(folder, name), `${lines.join('\n')}\n`);
    return join(folder, name);
  };
  // The host and the user have the same key.
  const key = join(folder, 'key');
  await outputOf(['ssh-keygen', '-q', '-t', 'ed25519', '-N', '', '-f', key]);
  const publicKey = readFileSync(`${key}.pub`, 'utf8').trim();
  const falcon = `${process.execPath} ${join(repositoryRoot, 'dist/src/cli/main.js')}`;
  const forced = `${falcon} points restricted ${folder} --keep-daily 7 --keep-weekly 4`;
  const authorized = write('authorized_keys', `restrict,command="${forced}" ${publicKey}`);
  const known = write('known_hosts', `${addresses.far} ${publicKey}`);
  return {
    server: write(
      'sshd_config',
      ...[`ListenAddress ${addresses.far}`, `HostKey ${key}`, `AuthorizedKeysFile ${authorized}`],
      ...['StrictModes no', 'PidFile none', 'PasswordAuthentication no'],
    ),
    client: write('ssh_config', `IdentityFile ${key}`, 'IdentityAgent none', `UserKnownHostsFile ${known}`),
  };
}
