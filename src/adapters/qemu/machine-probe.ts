/** Whether Falcon's QEMU can assemble a domain's machine. It gets no file and no network, and runs no guest code. */
import { spawnSync } from 'node:child_process';

import { bounds } from '../../lib/bounds.js';
import { isAudioCodec } from '../../lib/domain.js';
import type { DomainMachine, Settings } from '../../lib/domain.js';
import { says } from '../../lib/processes.js';
import { chipsetArguments, deviceText, optionsOf } from './domain-arguments.js';
import { firmwareArguments, sandbox } from './qemu-arguments.js';

export function machineTypesOf(binary: string): string[] {
  return says(binary, '-machine', 'help')?.match(/^\S+/gm) ?? [];
}

/** QEMU's complaint; null: it can. */
export function whyNoMachine(binary: string, domain: DomainMachine): string | null {
  const words = [
    ...[
      ...firmwareArguments(binary),
      '-sandbox',
      sandbox,
      '-nodefaults',
      '-no-user-config',
      '-display',
      'none',
    ],
    ...['-S', '-m', '16M', '-accel', 'tcg', '-monitor', 'stdio', '-audiodev', 'none,id=mute'],
    ...['-machine', `${domain.machineType}${optionsOf(domain.machine)}`, ...chipsetArguments(domain)],
    ...domain.devices.flatMap(withoutHost),
  ];
  const options = { input: 'quit\n', encoding: 'utf8', timeout: bounds.cpuProbeMs } as const;
  const { status, stderr, error } = spawnSync(binary, words, options);
  if (status === 0) return null;
  return (
    error?.message ??
    stderr
      .trim()
      .split('\n')
      .at(-1)!
      .replace(/^qemu\S*: /, '')
  );
}

function withoutHost(device: Settings): string[] {
  const { driver, drive } = device;
  if (String(driver).startsWith('tpm-')) return [];
  return [
    ...(drive === undefined ? [] : ['-blockdev', `null-co,node-name=${drive},read-zeroes=on`]),
    ...['-device', deviceText(isAudioCodec(device) ? { ...device, audiodev: 'mute' } : device)],
  ];
}
