/** The result of the RDMA demo, as text and as JSON. It has counts and no times, which mean nothing in the test bed. */
import type { ReplicaStatus } from '../../src/api/admin/status.js';
import type { Tally } from './key-client.js';

export interface Observed {
  readonly seed: number;
  /** The primaries: at the start, after the planned transfer, and after the failover. */
  readonly primaries: readonly [ReplicaStatus, ReplicaStatus, ReplicaStatus];
  readonly tally: Tally;
  /** Acknowledged writes that the last primary's disk image holds. */
  readonly onDisk: number;
}

export interface RdmaReport {
  readonly ok: boolean;
  readonly seed: number;
  readonly accelerator: string;
  readonly fabric: string;
  readonly primaries: readonly string[];
  /** Posted by the last primary. */
  readonly rdma_work_requests: number;
  readonly acked: number;
  readonly read_back: number;
  readonly lost: number;
  readonly wrong: number;
  readonly on_disk: number;
  readonly connection_survived: boolean;
  readonly trouble: readonly string[];
}

export function makeRdmaReport({ seed, primaries, tally, onDisk }: Observed): RdmaReport {
  const { hardware, fabric, link } = primaries[2];
  const { acked, readBack, lost, wrong, alive, trouble } = tally;
  const accelerator = hardware?.accelerator ?? 'none';
  const posted = link.rdma?.posted ?? 0;
  const intact = acked > 0 && readBack >= acked && onDisk === acked && lost === 0 && wrong === 0;
  return {
    ok: accelerator === 'kvm' && posted > 0 && intact && alive,
    seed,
    accelerator,
    fabric,
    primaries: primaries.map(({ node }) => node),
    rdma_work_requests: posted,
    acked,
    read_back: readBack,
    lost,
    wrong,
    on_disk: onDisk,
    connection_survived: alive,
    trouble,
  };
}

export function rdmaReportLines(report: RdmaReport): string[] {
  const [first, second, last] = report.primaries;
  return [
    '',
    `accelerator           ${report.accelerator}`,
    `fabric                ${report.fabric}, ${report.rdma_work_requests} RDMA work requests by ${last}`,
    `leadership transfer   ${first} to ${second}`,
    `primary killed        ${second}; failed over to ${last}`,
    `writes acknowledged   ${report.acked}, seed ${report.seed}`,
    `writes lost           ${report.lost}`,
    `wrong replies         ${report.wrong}`,
    `writes on disk        ${report.on_disk}, in the image of ${last}`,
    `connection survived   ${report.connection_survived ? 'yes' : 'no'}`,
    ...report.trouble.map((line) => `error                 ${line}`),
    `result                ${report.ok ? 'ok' : 'FAILED'}`,
  ];
}
