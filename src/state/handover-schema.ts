/** The record of a guest's move between libvirt and a replica. src/operations/libvirt/handover.ts has the rules. */
import * as z from 'zod';

const releaseSchema = z
  .object({
    /** `releasing`: the guest may still continue under Falcon. `withdrawn`: it may have done so, and a domain's memory is stale. `released`: it never will. */
    step: z.enum(['releasing', 'withdrawn', 'released']),
    uuid: z.string(),
    xml: z.string(),
    /** The definition for its next boot, if that differs. */
    next: z.string().optional(),
    /** A definition from before `falcon protect` that cannot be used, and the file to keep it in. */
    original: z.object({ xml: z.string(), path: z.string() }).optional(),
    autostart: z.boolean(),
    /** The empty images to make for disks that were pending. */
    blanks: z
      .array(z.object({ path: z.string(), bytes: z.number() }))
      .readonly()
      .optional(),
    /** Second names of the replica's files, where libvirt can reach them. It gives its QEMU all but the firmware, which is public. */
    links: z
      .array(z.object({ from: z.string(), to: z.string(), isPublic: z.literal(true).optional() }))
      .readonly(),
  })
  .readonly();
export type Release = z.infer<typeof releaseSchema>;

/** `adopting`: the domain's own disks are the newest. Removing this record hands the VM to Falcon. */
export const handoverSchema = z.union([z.object({ step: z.literal('adopting') }), releaseSchema]);
export type Handover = z.infer<typeof handoverSchema>;
