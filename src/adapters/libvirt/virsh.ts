/** One libvirt domain, through virsh. No shell is involved. */
import { type ChildProcess, spawn } from 'node:child_process';
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import type { Socket } from 'node:net';
import { basename } from 'node:path';

import { bounds } from '../../lib/bounds.js';
import { asFalconError, errnoOf, FalconError, messageOf } from '../../lib/errors.js';
import { syncDirectory } from '../../lib/forced-file.js';
import { userOf } from '../../lib/processes.js';
import { quoted } from '../../lib/shell.js';
import { DomainXml, withoutUnusedFeatures } from './domain-xml.js';

export type DomainState = 'running' | 'paused' | 'starting' | 'off';

export interface DomainInfo {
  readonly name: string;
  readonly uuid: string;
  readonly persistent: boolean;
  readonly autostart: boolean;
}

interface Call {
  readonly input?: string;
  /** Becomes descriptor 3. */
  readonly passed?: Socket | number;
  /** 0: no limit. */
  readonly timeoutMs?: number;
}

const standardInput = '/dev/stdin';
const definitions = '/etc/libvirt/qemu';

export class Libvirt {
  private readonly uri: string;

  constructor(uri: string) {
    this.uri = uri;
  }

  /** Returns what virsh prints. Errors: LIBVIRT_FAILED. */
  run(
    args: readonly string[],
    { input, passed, timeoutMs = bounds.libvirtRequestMs }: Call = {},
  ): Promise<string> {
    const words = ['virsh', '--quiet', '--connect', this.uri, ...args];
    // Node's pipes are sockets, which virsh cannot open by their name.
    const [program, ...rest] = input === undefined ? words : ['sh', '-c', 'cat | "$@"', 'sh', ...words];
    const child = spawn(program!, rest, {
      stdio: ['pipe', 'pipe', 'pipe', ...(passed === undefined ? [] : [passed])],
      env: { ...process.env, LC_ALL: 'C.UTF-8' },
      timeout: timeoutMs,
      // Ctrl-C must not cut a request short.
      detached: true,
    });
    const [out, err]: [Buffer[], Buffer[]] = [[], []];
    child.stdout?.on('data', (chunk: Buffer) => out.push(chunk));
    child.stderr?.on('data', (chunk: Buffer) => err.push(chunk));
    child.stdin?.on('error', () => undefined).end(input);
    return new Promise((resolve, reject) => {
      const fail = (why: string): void =>
        reject(new FalconError('LIBVIRT_FAILED', `virsh ${args[0]?.split(' ')[0]}: ${why}`));
      child.once('error', (error) =>
        fail(
          errnoOf(error) === 'ENOENT'
            ? 'install the package libvirt-clients, or libvirt-client on RHEL'
            : messageOf(error),
        ),
      );
      child.once('close', (code, signal) => {
        if (code === 0) return resolve(Buffer.concat(out).toString().trim());
        const lines = Buffer.concat(err)
          .toString()
          .trim()
          .replaceAll(/^error: /gm, '')
          .split('\n');
        fail(lines.join('; ') || `it ended with ${code ?? signal}`);
      });
    });
  }

  /** A virsh that runs until it is killed, and writes each line to its standard output at once. */
  follow(args: readonly string[]): ChildProcess {
    const virsh = ['stdbuf', '-oL', 'virsh', '--quiet', '--connect', this.uri, ...args];
    return spawn('setpriv', ['--pdeathsig', 'TERM', '--', ...virsh], {
      stdio: ['ignore', 'pipe', 'ignore'],
      env: { ...process.env, LC_ALL: 'C.UTF-8' },
      detached: true,
    });
  }

  /** null: libvirt has no domain with this UUID. */
  async find(uuid: string): Promise<Domain | null> {
    const known = await this.run(['list', '--all', '--uuid']);
    return known.split(/\s+/).includes(uuid) ? new Domain(this, uuid) : null;
  }

  async names(): Promise<string[]> {
    return (await this.run(['list', '--all', '--name'])).split('\n');
  }

  async define(xml: string): Promise<void> {
    await this.run(['define', standardInput], { input: xml });
    // libvirt syncs the file, but not its name.
    if (existsSync(definitions)) syncDirectory(definitions);
  }

  /**
   * Starts a transient domain whose guest never runs, reads these properties of its devices, and ends it. It also ends if virsh is
   * killed. A property that its QEMU lacks is undefined. Errors: LIBVIRT_FAILED.
   */
  async readWhilePaused(name: string, xml: string, properties: readonly object[]): Promise<unknown[]> {
    const requests = properties.map((one) => JSON.stringify({ execute: 'qom-get', arguments: one }));
    const commands = [
      `create ${standardInput} --paused --autodestroy`,
      ...requests.map((request) => `qemu-monitor-command ${quoted(name)} ${quoted(request)}`),
      `destroy ${quoted(name)}`,
    ];
    const answers = await this.run([commands.join('; ')], { input: xml }).catch((error: unknown) => {
      throw new FalconError(
        'LIBVIRT_FAILED',
        asFalconError(error).detail.replace(/(; )+failed to get domain .*/, ''),
      );
    });
    return (answers.match(/^\{.*/gm) ?? []).map((line) => (JSON.parse(line) as { return?: unknown }).return);
  }

  /** Where this process finds one of libvirt's own files. A daemon behind another socket may have its own mounts, as in a container. */
  hostPath(path: string): string {
    const socket = new URLSearchParams(this.uri.split('?')[1]).get('socket');
    if (socket === null) return path;
    const daemon = readdirSync('/proc').find((pid) => /^\d+$/.test(pid) && listensAt(Number(pid), socket));
    return daemon === undefined ? path : `/proc/${daemon}/root${path}`;
  }

  /** The full name of a machine type or its alias. `emulator` null: libvirt's default. Errors: LIBVIRT_FAILED, also if QEMU lacks it. */
  async machineType(name: string, emulator: string | null): Promise<string> {
    const which = emulator === null ? ['--arch', 'x86_64'] : ['--emulatorbin', emulator];
    const capabilities = await this.run(['domcapabilities', ...which, '--machine', name]);
    return new DomainXml(capabilities).find('machine')?.textContent ?? name;
  }

  /** The command line that this libvirt would start such a domain with, quoted for a shell. */
  commandLine(xml: string): Promise<string> {
    return this.run(['domxml-to-native', 'qemu-argv', '--xml', standardInput], { input: xml });
  }
}

function listensAt(pid: number, socket: string): boolean {
  try {
    if (!/^(libvirtd|virtqemud)$/m.test(readFileSync(`/proc/${pid}/comm`, 'utf8')) || userOf(pid) !== 0)
      return false;
    const [ours, its] = [statSync(socket), statSync(`/proc/${pid}/root/run/libvirt/${basename(socket)}`)];
    return ours.dev === its.dev && ours.ino === its.ino;
  } catch {
    return false;
  }
}

export class Domain {
  readonly libvirt: Libvirt;
  private readonly id: string;

  /** `id`: its name or its UUID. */
  constructor(libvirt: Libvirt, id: string) {
    this.libvirt = libvirt;
    this.id = id;
  }

  run(command: string, ...options: readonly string[]): Promise<string> {
    return this.libvirt.run([command, '--domain', this.id, ...options]);
  }

  async info(): Promise<DomainInfo> {
    const text = await this.run('dominfo');
    const field = (name: string): string => new RegExp(`^${name}: +(.*)$`, 'm').exec(text)?.[1] ?? '';
    return {
      name: field('Name'),
      uuid: field('UUID'),
      persistent: field('Persistent') === 'yes',
      autostart: field('Autostart') === 'enable',
    };
  }

  async state(): Promise<DomainState> {
    const state = await this.run('domstate', '--reason');
    if (state.startsWith('shut off')) return 'off';
    if (state === 'paused (starting up)') return 'starting';
    return /^(running|in shutdown)/.test(state) ? 'running' : 'paused';
  }

  /** `next`: what its next start would use. `migratable`: what another QEMU needs to continue it. */
  async xml(which: 'live' | 'next' | 'migratable'): Promise<string> {
    const options = { live: [], next: ['--inactive'], migratable: ['--migratable'] };
    return withoutUnusedFeatures(await this.run('dumpxml', '--security-info', ...options[which]));
  }

  /** Plugs a device into the running guest. */
  async attach(xml: string): Promise<void> {
    await this.libvirt.run(['attach-device', '--domain', this.id, standardInput, '--live'], { input: xml });
  }

  async setAutostart(on: boolean): Promise<void> {
    await this.run('autostart', ...(on ? [] : ['--disable']));
  }

  /** A command of its QEMU's monitor. Errors: LIBVIRT_FAILED, QMP_FAILED. */
  async execute(command: string, args: object = {}, passed?: Socket | number): Promise<unknown> {
    const request = JSON.stringify({ execute: command, arguments: args });
    const words = ['qemu-monitor-command', '--domain', this.id];
    const text = await (passed === undefined
      ? this.libvirt.run([...words, request])
      : this.libvirt.run([...words, '--pass-fds', '3', request], { passed }));
    const answer = JSON.parse(text) as {
      readonly return?: unknown;
      readonly error?: { readonly desc: string };
    };
    if (answer.error !== undefined) throw new FalconError('QMP_FAILED', `${command}: ${answer.error.desc}`);
    return answer.return;
  }
}
