/** The status of the parts of a replica's machine that change while the VM runs. */
import type { LabelledDrive, RescueImage } from '../../guest/media.js';

export interface MachineStatus {
  /** As this member's guest has them. */
  readonly cdroms: readonly LabelledDrive[];
  /** `pending`: the next boot is from this image. `booted`: the present one is. */
  readonly rescue: (RescueImage & { readonly state: 'pending' | 'booted' }) | null;
  /** A disk or NIC is being added. */
  readonly plugging: boolean;
  /** Why this member has not applied a change. It keeps trying. */
  readonly failure: string | null;
}
