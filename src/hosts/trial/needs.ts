/** What a command is about to require of a host, beyond its configuration. */
import * as z from 'zod';

export const needsSchema = z.object({
  dataBytes: z.int().min(0).default(0).describe("The data that must fit where the VM's disks are."),
  memory: z
    .boolean()
    .default(false)
    .describe("The memory that the VM's guests do not hold yet must be available now."),
  spareMiB: z.int().min(0).default(0).describe('With `memory`: further memory that must be available.'),
  addsDevices: z
    .boolean()
    .default(false)
    .describe('The disks that `planned` adds must be empty, and the taps that it adds must exist.'),
  isEmpty: z
    .boolean()
    .default(false)
    .describe('The replica starts with an empty directory, whatever a former one has left.'),
});

export type Needs = Readonly<z.input<typeof needsSchema>>;

export const noNeeds: Needs = {};
