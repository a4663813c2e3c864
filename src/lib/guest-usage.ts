/** What a guest uses, and the addresses that its agent reports. */
import * as z from 'zod';

const count = z.number().nonnegative();

export const guestAddressSchema = z.object({
  interface: z.string().describe('As the guest names it.'),
  address: z.string(),
  prefix: z.int(),
});

export const guestUsageSchema = z.object({
  at: z.string().describe("When it was sampled: ISO 8601, by the primary's clock."),
  uptimeMs: count.describe("By the guest's own clock, so it survives failovers."),
  cpuMs: count.describe('The time of all vCPUs. Like the counters below, it counts on this host only.'),
  disks: z
    .array(z.object({ name: z.string(), readBytes: count, writtenBytes: count, reads: count, writes: count }))
    .readonly(),
  nics: z
    .array(
      z.object({
        name: z.string(),
        receivedBytes: count,
        sentBytes: count,
        receivedFrames: count,
        sentFrames: count,
      }),
    )
    .readonly()
    .describe("From the guest's point of view."),
  addresses: z
    .array(guestAddressSchema)
    .readonly()
    .nullable()
    .describe('As the guest agent reports them. null: no agent responds.'),
});

export type GuestAddress = Readonly<z.infer<typeof guestAddressSchema>>;
export type GuestUsage = Readonly<z.infer<typeof guestUsageSchema>>;

export function usageTotals({ cpuMs, disks, nics }: GuestUsage): UsageTotals {
  const sum = <Key extends string>(devices: readonly Record<Key, number>[], key: Key): number =>
    devices.reduce((total, device) => total + device[key], 0);
  return {
    cpuMs,
    readBytes: sum(disks, 'readBytes'),
    writtenBytes: sum(disks, 'writtenBytes'),
    receivedBytes: sum(nics, 'receivedBytes'),
    sentBytes: sum(nics, 'sentBytes'),
  };
}

/** Of all disks and NICs together. */
export type UsageTotals = Readonly<
  Record<'cpuMs' | 'readBytes' | 'writtenBytes' | 'receivedBytes' | 'sentBytes', number>
>;
