/** The machine types that a VM from libvirt or Proxmox VE may have, and the series of QEMU that each needs. */

/** QEMU's version of each Ubuntu release's i440fx and q35 type, as in native/qemu/migration/falcon-machines.c. */
export const ubuntuMachines: Readonly<Record<string, readonly [i440fx: string, q35: string]>> = {
  bionic: ['2.11', '2.11'],
  focal: ['4.0', '4.2'],
  groovy: ['5.0', '5.0'],
  hirsute: ['5.2', '5.2'],
  impish: ['6.0', '6.0'],
  jammy: ['6.2', '6.2'],
  kinetic: ['7.0', '7.0'],
  lunar: ['7.2', '7.2'],
  mantic: ['8.0', '8.0'],
  noble: ['8.2', '8.2'],
  oracular: ['9.0', '9.0'],
  plucky: ['9.2', '9.1'],
};

export const machineTypePattern = new RegExp(
  `^pc-(q35|i440fx)-(\\d{1,2}\\.\\d{1,2}|${Object.keys(ubuntuMachines).join('|')})$`,
);

/** The series of QEMU that Falcon is built from. */
export const qemuSeries = { older: '7.2', newer: '10.0' } as const;

/** In place of a vendor's type, or one that not every host's QEMU has. */
export function ownMachineType(type: string): string {
  return `pc-${type.includes('q35') ? 'q35' : 'i440fx'}-${qemuSeries.older}`;
}

export function isUbuntuMachine(type: string): boolean {
  return machineTypePattern.test(type) && !/\d$/.test(type);
}

/** The version of QEMU that introduced the type, like `8.2`; null: it is not one of these types. */
export function machineVersionOf(type: string): string | null {
  const [, chipset, version] = machineTypePattern.exec(type) ?? [];
  if (version === undefined) return null;
  return isUbuntuMachine(type) ? ubuntuMachines[version]![chipset === 'q35' ? 1 : 0] : version;
}

/** Compares the major and minor numbers of two versions, such as 7.2 and 6.1.0-18-amd64. */
export function isNewer(version: string, than: string): boolean {
  const [[major = 0, minor = 0], [otherMajor = 0, otherMinor = 0]] = [
    version.split(/[.-]/).map(Number),
    than.split(/[.-]/).map(Number),
  ];
  return major === otherMajor ? minor > otherMinor : major > otherMajor;
}

/** Only the newer series has this type. */
export function needsNewerQemu(type: string): boolean {
  const version = machineVersionOf(type);
  return version !== null && isNewer(version, qemuSeries.older) && !isNewer(version, qemuSeries.newer);
}
