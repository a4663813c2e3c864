/** A test of RDMA beside a running replica. Its steps block, so a worker thread runs them. */
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';

import { bounds } from '../../lib/bounds.js';
import type { RdmaTestSetting, RdmaTestStep } from './rdma-test-worker.js';

export class WorkerRdmaTest {
  private readonly worker: Worker;
  private readonly ended = new AbortController();
  private readonly deadline = setTimeout(() => this.close(), bounds.rdmaRetestMs);

  constructor(setting: RdmaTestSetting) {
    this.worker = new Worker(new URL('rdma-test-worker.js', import.meta.url), { workerData: setting });
    this.worker.on('error', () => this.close());
  }

  descriptor(): Promise<string> {
    return this.run({ step: 'open' });
  }

  async connect(connection: number, descriptor: string): Promise<void> {
    await this.run({ step: 'connect', connection, descriptor });
  }

  async write(): Promise<void> {
    await this.run({ step: 'write' });
  }

  close(): void {
    clearTimeout(this.deadline);
    this.ended.abort();
    void this.worker.terminate();
  }

  private async run(step: RdmaTestStep): Promise<string> {
    this.worker.postMessage(step);
    const [answer] = (await once(this.worker, 'message', { signal: this.ended.signal })) as [string];
    return answer;
  }
}
