/**
 * Starts Falcon's programs on other machines, or on this one. Who may log in, and how a machine is found, is up to ssh: the
 * user's keys, known hosts and configuration.
 */
import { execFile, spawn, type ChildProcessByStdio } from 'node:child_process';
import { join } from 'node:path';
import type { Readable, Writable } from 'node:stream';

import { bounds } from '../lib/bounds.js';
import { FalconError, messageOf } from '../lib/errors.js';
import { repositoryRoot } from '../lib/root.js';
import { quoted } from '../lib/shell.js';
import { parseDestination } from '../lib/ssh-destination.js';
import { defaultSshPort, ownAddressOf, printedBy } from './this-machine.js';

/** No question is asked that a script could not answer, and a machine that is gone is noticed. */
const options = [
  '-T',
  ...['-o', 'BatchMode=yes'],
  ...['-o', `ConnectTimeout=${bounds.sshConnectMs / 1000}`],
  ...['-o', `ServerAliveInterval=${bounds.sshAliveMs / 1000}`],
  ...['-o', 'ServerAliveCountMax=3'],
];

/** The remote shell's exit code for a missing program. */
const notFound = 127;

export type Ssh = ChildProcessByStdio<Writable, Readable, Readable>;

/** Becomes root by sudo if it is not, and runs what it is given. */
const asRoot = '[ "$(id -u)" = 0 ] || set -- sudo -n "$@"; exec "$@"';

/** The command line of ssh, up to the destination. Errors: USAGE. */
function sshTo(destination: string, flags: readonly string[]): [program: string, args: string[]] {
  const [program = 'ssh', ...own] = (process.env['FALCON_SSH'] ?? 'ssh').split(' ');
  const parsed = parseDestination(destination);
  if (parsed === null) throw new FalconError('USAGE', `a host is [USER@]HOST[:PORT], not ${destination}`);
  const port = parsed.port === null ? [] : ['-p', String(parsed.port)];
  return [program, [...own, ...flags, ...port, parsed.login]];
}

/** The command that runs `words` there as root. */
function sshCommand(destination: string, words: readonly string[]): [program: string, args: string[]] {
  const [program, args] = sshTo(destination, options);
  const command = ['sh', '-c', quoted(asRoot), 'sh', ...words.map(quoted)].join(' ');
  return [program, [...args, command]];
}

/** The port that ssh would connect to, also if its configuration sets it. Makes no connection. */
export function sshPort(destination: string): Promise<number> {
  const [program, args] = sshTo(destination, ['-G']);
  return new Promise((resolve) => {
    execFile(program, args, { timeout: bounds.sshConfigMs }, (_error, out) => {
      const configured = /^port (\d+)$/m.exec(out)?.[1];
      resolve(Number(configured ?? parseDestination(destination)?.port ?? defaultSshPort));
    });
  });
}

export function startSsh(destination: string, words: readonly string[]): Ssh {
  const [program, args] = sshCommand(destination, words);
  // Ctrl-C is this process's affair: what was begun there is done to its end.
  return spawn(program, args, { stdio: ['pipe', 'pipe', 'pipe'], detached: true });
}

const ownAddresses = new Map<string, string | null>();

/**
 * The address of `destination`, if that is this machine and this process is root; else null. It may wait for a name
 * server, so it is for commands and not for daemons. Errors: USAGE.
 */
export function ownAddressAt(destination: string): string | null {
  if (process.geteuid?.() !== 0) return null;
  if (!ownAddresses.has(destination))
    ownAddresses.set(destination, ownAddressOf(destination, printedBy(...sshTo(destination, ['-G']))));
  return ownAddresses.get(destination) ?? null;
}

/** Runs `words` on this machine as sshd would for a connection to `address`. */
function startHere(address: string, words: readonly string[]): Ssh {
  const env = { ...process.env, SSH_CONNECTION: `${address} 0 ${address} ${defaultSshPort}` };
  return spawn('sh', ['-c', 'exec "$@"', 'sh', ...words], { stdio: 'pipe', detached: true, cwd: '/', env });
}

/** As `startSsh`, but without ssh if the destination is this machine. For commands. */
export function startOn(destination: string, words: readonly string[]): Ssh {
  const address = ownAddressAt(destination);
  return address === null ? startSsh(destination, words) : startHere(address, words);
}

export const serveWords = ['falcon-host', 'serve'] as const;

/** Runs this installation's `falcon-host`. It is detached, so that no signal for the command reaches it. */
export function startHostProgram(words: readonly string[]): Ssh {
  return spawn(process.execPath, [join(repositoryRoot, 'dist/src/hosts/main.js'), ...words], {
    detached: true,
  });
}

/** As `startSsh`, and as the user that logs in. */
export function startSshAsUser(destination: string, words: readonly string[]): Ssh {
  const [program, args] = sshTo(destination, options);
  return spawn(program, [...args, words.map(quoted).join(' ')], { stdio: 'pipe', detached: true });
}

/** Runs a `falcon` command there, whose output is this process's; returns its exit code. Errors: HOST_UNREACHABLE. */
export function runThere(destination: string, words: readonly string[]): Promise<number> {
  const [program, args] = sshCommand(destination, ['falcon', ...words]);
  const child = spawn(program, args, { stdio: ['ignore', 'inherit', 'inherit'] });
  return new Promise((resolve, reject) => {
    child.once('error', (error) =>
      reject(new FalconError('HOST_UNREACHABLE', messageOf(error), { cause: error })),
    );
    child.once('close', (code) => {
      if (code === 255 || code === notFound || code === null) reject(endOfSsh(destination, code, ''));
      else resolve(code);
    });
  });
}

function lastLine(text: string): string {
  return text.trim().split('\n').at(-1) ?? '';
}

/** The error that ssh's end stands for; `said`: what came on its standard error. */
export function endOfSsh(destination: string, code: number | null, said: string): FalconError {
  if (code === notFound)
    return new FalconError('HOST_UNREACHABLE', `${destination} has no falcon-host: install Falcon's package`);
  return new FalconError('HOST_UNREACHABLE', `${destination}: ${lastLine(said) || `ssh ended with ${code}`}`);
}

/** OpenSSH and sudo print these only once the host has answered. */
export function isDenial(message: string): boolean {
  return /permission denied|host key|authentication failures|sudo: |has no falcon-host/i.test(message);
}
