/**
 * Tests whether KVM can run a guest here. /dev/kvm alone proves little: in some nested VMs it runs firmware,
 * but no kernel. So the guest's own kernel is booted briefly, without devices.
 */
import { spawn } from 'node:child_process';
import { accessSync, constants } from 'node:fs';

import { bounds } from '../../lib/bounds.js';
import { messageOf } from '../../lib/errors.js';
import type { KernelFiles } from './guest-files.js';
import { firmwareArguments, processorArguments, type Processors, sandbox } from './qemu-arguments.js';

export interface Trial extends KernelFiles, Processors {
  readonly memoryMiB: number;
}

/** The kernel has initialised its CPUs, memory and clocks, and starts init. */
const cameUp = /Run \S+ as init process/;
const outputMax = 64 * 1024;

/** QEMU names each missing CPU feature on a line of its own, and none on its last line. */
export function whyItEnded(printed: string): string {
  const missing = [...printed.matchAll(/host doesn't support requested feature: \S*?(?:E[A-D]X|\))\.(\S+)/g)];
  if (missing.length > 0) return `the host lacks ${[...new Set(missing.map(([, name]) => name))].join(', ')}`;
  return printed.trim().split('\n').at(-1) || 'it printed nothing';
}

export function hasKvm(): boolean {
  try {
    accessSync('/dev/kvm', constants.R_OK | constants.W_OK);
    return true;
  } catch {
    return false;
  }
}

/** null: the kernel boots. It has `silenceMs` for its first output, and ten times as long in total. */
export function whyItDoesNotBoot(
  trial: Trial,
  silenceMs: number = bounds.acceleratorSilenceMs,
): Promise<string | null> {
  const { binary, kernel, initrd, memoryMiB, accelerator } = trial;
  const words = [
    ...['--no-new-privs', '--pdeathsig', 'KILL', '--', binary, ...firmwareArguments(binary)],
    ...['-sandbox', sandbox, '-nodefaults', '-no-user-config', '-display', 'none', '-no-reboot'],
    ...['-machine', 'pc,usb=off', '-m', `${memoryMiB}M`, '-kernel', kernel, '-initrd', initrd],
    ...['-append', 'console=ttyS0 loglevel=7 panic=-1', '-serial', 'stdio', '-monitor', 'none'],
    ...processorArguments(trial),
  ];
  const child = spawn('setpriv', words, { stdio: ['ignore', 'pipe', 'pipe'] });
  let said = '';
  return new Promise((resolve) => {
    const end = (trouble: string | null): void => {
      clearTimeout(silence);
      clearTimeout(limit);
      child.kill('SIGKILL');
      resolve(trouble);
    };
    const silence = setTimeout(
      () => end(`under ${accelerator} the guest's kernel prints nothing`),
      silenceMs,
    );
    const limit = setTimeout(
      () => end(`under ${accelerator} the guest's kernel does not come up in time`),
      10 * silenceMs,
    );
    const hear = (bytes: Buffer): void => {
      clearTimeout(silence);
      said = (said + bytes.toString('latin1')).slice(-outputMax);
      if (cameUp.test(said)) end(null);
    };
    child.stdout.on('data', hear);
    child.stderr.on('data', hear);
    child.once('error', (error) => end(messageOf(error)));
    child.once('close', () => {
      end(`${accelerator} does not run the guest's kernel: ${whyItEnded(said)}`);
    });
  });
}
