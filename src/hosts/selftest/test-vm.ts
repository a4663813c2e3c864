/** What the command and the hosts know of the VM of `falcon selftest`. */

/** Its network has no uplink. The addresses are from the range that RFC 2544 reserves for benchmarks. */
export const testVm = {
  name: 'falcon-selftest',
  mac: '52:54:00:fa:5e:01',
  address: '198.18.0.10',
  prefix: 24,
  port: 7,
} as const;

/** The same on every host, so that the new primary's reply to a replayed request arrives. */
export const testClient = { mac: '52:54:00:fa:5e:02', address: '198.18.0.100', port: 7007 } as const;

export function testBridgeOf(cluster: string): string {
  return `st${cluster.slice(-8)}`;
}
