/** Logs the RDMA port, and each change of it. */
import { isDeepStrictEqual } from 'node:util';

import type { Logger } from 'pino';

import type { NativeLink, NativeReplica } from '../../adapters/addon/native.js';
import { bounds } from '../../lib/bounds.js';
import type { SideJob } from '../../lib/side-job.js';

/** Does nothing on another fabric. */
export function logRdmaLink(job: SideJob, replica: NativeReplica, logger: Logger): void {
  if (replica.link() === null) return;
  let before: NativeLink | null = null;
  const look = (): void => {
    const link = replica.link();
    if (link === null || isDeepStrictEqual(link, before)) return;
    before = link;
    const { down, ...port } = link;
    if (down === '') logger.info(port, 'RDMA port opened');
    else logger.warn(`FABRIC_DOWN: waiting for the RDMA link: ${down}`);
  };
  look();
  job.every(bounds.rdmaLinkLogMs, look);
}
