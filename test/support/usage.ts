/** A guest's usage, for tests that need one. */
import type { GuestUsage } from '../../src/lib/guest-usage.js';

export const sampleUsage: GuestUsage = {
  at: '2026-03-09T12:00:00.000Z',
  uptimeMs: 41.3 * 86_400_000,
  cpuMs: 90_000,
  disks: [{ name: 'disk0', readBytes: 4096, writtenBytes: 8192, reads: 1, writes: 2 }],
  nics: [{ name: 'nic0', receivedBytes: 300, sentBytes: 400, receivedFrames: 3, sentFrames: 4 }],
  addresses: [{ interface: 'eth0', address: '192.0.2.10', prefix: 24 }],
};
