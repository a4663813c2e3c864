/** Logs the RDMA port, and each change of it. */
import { isDeepStrictEqual } from 'node:util';

import type { Logger } from 'pino';

import type { NativeLink, NativeReplica } from '../adapters/addon/native.js';
import { bounds } from '../lib/bounds.js';

/** Ends by itself when the replica is closed, or at once on another fabric. */
export function logRdmaLink(replica: NativeReplica, logger: Logger, before: NativeLink | null = null): void {
  const link = replica.link();
  if (link === null) return;
  if (!isDeepStrictEqual(link, before)) {
    const { down, ...port } = link;
    if (down === '') logger.info(port, 'RDMA port opened');
    else logger.warn(`FABRIC_DOWN: waiting for the RDMA link: ${down}`);
  }
  setTimeout(() => logRdmaLink(replica, logger, link), bounds.rdmaLinkLogMs).unref();
}
