/** A standby records in its repository how far it has followed, and the first site reads that there. */
import { type AskOptions, askRepository } from '../../api/archive/ask-repository.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { messageOf } from '../../lib/errors.js';
import type { StandbyRecord } from '../../state/member-schemas.js';
import type { Output } from '../output.js';

/** Of the hosts that can be reached; null: that host is no standby. */
export async function standbyRecords({ config, host }: OpenCluster): Promise<(StandbyRecord | null)[]> {
  const asked = await Promise.allSettled(config.nodes.map(({ name }) => host(name).targets()));
  return asked.flatMap((one) => (one.status === 'fulfilled' ? [one.value.standby] : []));
}

export class StandbyReporter {
  private readonly place: OpenCluster;
  private readonly isContinuous: boolean;
  private readonly output: Output;
  private hasFailed = false;

  constructor(place: OpenCluster, isContinuous: boolean, output: Output) {
    this.place = place;
    this.isContinuous = isContinuous;
    this.output = output;
  }

  /** Reports now and at intervals, also during an update, which can take hours. */
  repeat(problem: () => string | null): Disposable {
    let running: Promise<unknown> | null = null;
    const [stack, ended] = [new DisposableStack(), new AbortController()];
    const how = { timeoutMs: bounds.repositoryHangMs, signal: ended.signal };
    const report = (): void => void (running ??= this.report(problem(), how).finally(() => (running = null)));
    report();
    stack.use(setInterval(report, bounds.standbyReportMs));
    stack.defer(() => ended.abort());
    return stack;
  }

  /** `problem`: why the last update has failed. It never fails, since a standby that may only read still follows. */
  async report(problem: string | null, how: AskOptions = {}): Promise<void> {
    const { place, isContinuous } = this;
    const records = await standbyRecords(place);
    const timeOf = (record: StandbyRecord | null): string => record?.point?.at ?? '';
    const newest = records.toSorted((a, b) => timeOf(a).localeCompare(timeOf(b))).at(-1);
    if (newest == null || records.includes(null)) return;
    const point = newest.point?.name ?? null;
    const follows = { point, problem: problem?.slice(0, bounds.logLineMaxChars) ?? null, isContinuous };
    try {
      await askRepository(newest.from, { cluster: place.config.cluster, follows }, how);
      this.hasFailed = false;
    } catch (error) {
      if (!this.hasFailed && problem === null && how.signal?.aborted !== true)
        this.output.say(`warning: the first site cannot watch this standby: ${messageOf(error)}`);
      this.hasFailed = true;
    }
  }
}
