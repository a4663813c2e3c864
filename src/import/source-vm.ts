/** A VM as its old hypervisor describes it. The readers fill this in without regard to what Falcon supports. */
import type { ImageFormat } from '../lib/file-kinds.js';
import type { NamedFile } from './unpack.js';

export interface DiskFile extends NamedFile {
  /** null: the content decides. */
  readonly format: ImageFormat | null;
  /** Other files that the operator has supplied with it. Only these may be its backing files and extents. */
  readonly companions: readonly string[];
  /** The import made it, for a disk that has no file. */
  readonly isBlank?: true;
}

export interface SourceDisk {
  /** As the source calls it, such as `vda`. No other drive has the same name. */
  readonly name: string;
  readonly file: DiskFile;
  /** `virtio-blk`, `virtio-scsi`, `sata`, `ide`, or the source's own word for another. */
  readonly bus: string;
  readonly serial: string | null;
}

export interface SourceNic {
  /** Lower case with colons; null: the hypervisor chose one. */
  readonly mac: string | null;
  /** `virtio`, `e1000e`, or the source's own word for another. */
  readonly model: string;
  /** Its PCI address, from which Linux derives its name. */
  readonly pci: { readonly bus: number; readonly slot: number; readonly function: number } | null;
}

export interface SourceCdrom {
  readonly name: string;
  /** As for a disk. */
  readonly bus: string;
  /** null: the drive is empty. */
  readonly path: string | null;
}

export type Firmware = 'bios' | 'uefi';

export interface DirectKernel {
  readonly kernel: string;
  readonly initrd: string | null;
  readonly append: string;
}

/** null always means that the source does not specify the value. */
export interface SourceVm {
  readonly memoryMiB: number | null;
  readonly cpus: number | null;
  /** As `vm.cpuModel` has it. */
  readonly cpuModel: string | null;
  /** QEMU's machine type, such as `pc-q35-8.2`. */
  readonly machine: string | null;
  readonly firmware: Firmware | null;
  readonly uefiVariables: DiskFile | null;
  /** The path of its UEFI firmware. */
  readonly uefiCode: string | null;
  readonly secureBoot: boolean;
  /** null: it has no TPM 2.0. `state`: a file of swtpm. */
  readonly tpm: { readonly state: DiskFile | null } | null;
  readonly directKernel: DirectKernel | null;
  readonly uuid: string | null;
  readonly rtc: 'utc' | 'localtime';
  readonly disks: readonly SourceDisk[];
  readonly cdroms: readonly SourceCdrom[];
  /** Names of disks and CD-ROM drives. Empty: the disks in their order. */
  readonly bootOrder: readonly string[];
  readonly nics: readonly SourceNic[];
  readonly mtu: number | null;
  readonly watchdog: boolean;
  readonly guestAgent: boolean;
  readonly onPoweroff: 'stop' | 'restart';
}

/** What is known of a VM of which there are only disk images. */
export function vmOfImages(files: readonly DiskFile[]): SourceVm {
  return {
    memoryMiB: null,
    cpus: null,
    cpuModel: null,
    machine: null,
    firmware: null,
    uefiVariables: null,
    uefiCode: null,
    secureBoot: false,
    tpm: null,
    directKernel: null,
    uuid: null,
    rtc: 'utc',
    disks: files.map((file, index) => ({ name: `disk${index}`, file, bus: 'virtio-blk', serial: null })),
    cdroms: [],
    bootOrder: [],
    nics: [{ mac: null, model: 'virtio', pci: null }],
    mtu: null,
    watchdog: false,
    guestAgent: false,
    onPoweroff: 'stop',
  };
}
