/** What filters the traffic of a Proxmox VE VM: its firewall, and the port isolation of a VNet. Falcon applies neither. */
import { readFileSync } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';

import { errnoOf } from '../lib/errors.js';
import type { Differences } from './differences.js';
import { isOn, type Properties, type ProxmoxConfig } from './proxmox-config.js';

export interface Filtering {
  /** The state of the VM's rules. They apply to its NICs with `firewall=1`, which is Proxmox VE's default. */
  readonly rules: 'enabled' | 'disabled' | 'unknown';
  readonly isolatedBridges: readonly string[];
}

export const unknownFiltering: Filtering = { rules: 'unknown', isolatedBridges: [] };

/** `path`: of the configuration. `root`: where this host has Proxmox VE's files. */
export function readFiltering(path: string, config: ProxmoxConfig, root = '/etc/pve'): Filtering {
  const id = basename(path, '.conf');
  const isHere =
    resolve(path).startsWith(`${root}/`) || hasSameNics(config, `${root}/qemu-server/${id}.conf`);
  // `vma extract` also puts the rules beside the configuration.
  const text = isHere
    ? textOf(`${root}/firewall/${id}.fw`, '')
    : textOf(join(dirname(path), `${id}.fw`), null);
  return {
    rules: text === null ? 'unknown' : areEnabled(text) ? 'enabled' : 'disabled',
    isolatedBridges: isolatedVnets(textOf(`${root}/sdn/vnets.cfg`, '') ?? ''),
  };
}

export function noteFiltering(
  nic: Properties,
  { rules, isolatedBridges }: Filtering,
  differences: Differences,
): void {
  const what = `Proxmox VE's firewall for ${nic.key}`;
  if (isOn(nic.get('firewall')) && rules !== 'disabled') {
    if (rules === 'enabled') differences.lost('firewall', `${what}, so nothing filters its traffic`);
    else
      differences.lost(
        'firewall',
        `${what}, whose rules cannot be read`,
        "import on the VM's host, or put its file from /etc/pve/firewall beside the configuration, with the extension .fw",
      );
  }
  const bridge = nic.get('bridge') ?? '';
  if (isolatedBridges.includes(bridge))
    differences.lost('isolation', `the port isolation of ${nic.key}, so other guests on ${bridge} reach it`);
}

/** null: it cannot be read. */
function textOf(path: string, whenMissing: string | null): string | null {
  try {
    return readFileSync(path, 'utf8');
  } catch (error) {
    return errnoOf(error) === 'ENOENT' ? whenMissing : null;
  }
}

/** A copy may have been edited, and another cluster has other VMs under the same ids. */
function hasSameNics(config: ProxmoxConfig, original: string): boolean {
  const text = textOf(original, null)?.toLowerCase();
  const macs = config.numbered('net').map((nic) => /\b(\w\w:){5}\w\w\b/.exec(nic.text.toLowerCase())?.[0]);
  return text !== undefined && macs.every((mac) => mac !== undefined && text.includes(mac));
}

/** Without `enable`, they are off. A value that is not known to mean off counts as on. */
function areEnabled(text: string): boolean {
  let [section, enabled] = ['', false];
  for (const line of text.split('\n').map((one) => one.trim().toLowerCase())) {
    if (line.startsWith('[')) section = line;
    else if (section.startsWith('[options]') && /^enable\s*:/.test(line))
      enabled = !/^enable:\s*(0|no|off|false)$/.test(line);
  }
  return enabled;
}

function isolatedVnets(text: string): string[] {
  return text.split(/^(?=vnet:)/m).flatMap((section) => {
    const value = /^[ \t]+isolate-ports[ \t]+(\S+)/m.exec(section)?.[1];
    return isOn(value) ? (/^vnet:\s*(\S+)/.exec(section)?.[1] ?? []) : [];
  });
}
