/** What a test of RDMA writes to a peer. */
import { randomBytes } from 'node:crypto';

import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { type NativeRdmaProbe, withNativeErrors } from './native.js';

/** One large write, as of a resync, and then the log's records. Blocks. Errors: FABRIC_CORRUPT, FABRIC_DOWN, FABRIC_REGION. */
export function testWrites(probe: NativeRdmaProbe, peer: number): void {
  const written = randomBytes(bounds.rdmaProbeBytes);
  if (!written.equals(withNativeErrors(() => probe.echo(peer, written))))
    throw new FalconError('FABRIC_CORRUPT', 'the data read back differs from the data written');
  withNativeErrors(() => probe.sendRecords(peer));
}
