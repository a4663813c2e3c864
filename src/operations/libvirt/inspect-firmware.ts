/** Finds a domain's UEFI firmware, its variables and the state of its TPM. Nothing here changes anything. */
import { existsSync, readFileSync } from 'node:fs';

import type { Libvirt } from '../../adapters/libvirt/virsh.js';
import type { CommandLine } from '../../import/libvirt-command-line.js';
import type { SourceVm } from '../../import/source-vm.js';
import { asFalconError } from '../../lib/errors.js';
import { libvirtTpmFile, tpmDiskOf } from '../../lib/tpm-state.js';
import type { Findings } from '../create/findings.js';

/** Paths that this process can open. null: the VM gets the default. */
export interface DomainFlash extends Pick<SourceVm, 'uefiCode' | 'secureBoot'> {
  readonly variables: string | null;
}

/** Only the command line has the files that libvirt picks itself. null: the VM gets no UEFI. */
export function inspectFlash(
  libvirt: Libvirt,
  line: CommandLine,
  source: SourceVm,
  findings: Findings,
): DomainFlash | null {
  if (source.firmware !== 'uefi') return null;
  const { secureBoot } = line;
  const what = `its UEFI variables${secureBoot ? ' and Secure Boot keys' : ''}`;
  if (source.directKernel !== null) {
    findings.unsupportedData('nvram', `UEFI beside <kernel>, with ${what},`);
    return null;
  }
  const [uefiCode, variables] = line.flash.map((path) => libvirt.hostPath(path));
  const defaults = { uefiCode: null, variables: null, secureBoot };
  if (uefiCode === undefined || variables === undefined || !existsSync(uefiCode)) {
    findings.unsupportedData('nvram', `a <loader> and <nvram> that are not two raw files, with ${what},`);
    return defaults;
  }
  if (existsSync(variables)) return { uefiCode, variables, secureBoot };
  if (findings.reboots)
    findings.differences.lost('nvram', `${what}, as there is no ${line.flash[1]}`, 'start the domain once');
  else findings.unsupportedData('nvram', `an <nvram> without its file ${line.flash[1]}`);
  return defaults;
}

/** The file to read after the shutdown; null: the VM gets a new TPM. A migration brings the state by itself. */
export function inspectTpm(libvirt: Libvirt, uuid: string, findings: Findings): string | null {
  const named = libvirtTpmFile(uuid);
  const path = libvirt.hostPath(named);
  let why = `there is no ${named}`;
  try {
    if (existsSync(path)) {
      tpmDiskOf(readFileSync(path), named);
      return path;
    }
  } catch (error) {
    why = asFalconError(error).detail;
  }
  findings.differences.lost('tpm', `the keys in its TPM, as ${why}`, 'start the domain once');
  return null;
}
