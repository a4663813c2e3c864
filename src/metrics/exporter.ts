/**
 * Serves metrics from a thread of its own. The event loop that keeps the lease alive runs with realtime priority, so it
 * must do no work that a client can multiply: it takes one sample in `maxAgeMs` at most, and never sees a request.
 * Threads do not inherit that priority. Only the worker loads prom-client.
 */
import { Worker } from 'node:worker_threads';

import { bounds } from '../lib/bounds.js';
import { messageOf } from '../lib/errors.js';
import { withPort } from '../paths/pairs.js';
import type { MetricsSample } from './sample.js';

export interface ExporterOptions {
  readonly address: string;
  readonly port: number;
  /** Scrapes within this time get the same sample. */
  readonly maxAgeMs: number;
  /** After a failure, such as a port that is in use. */
  readonly retryMs: number;
}

export interface ExporterPorts {
  sample(): MetricsSample;
  log(level: 'info' | 'warn', text: string): void;
}

export type WorkerMessage = 'listening' | 'sample';

/** No failure of it stops the replica. */
export class Exporter {
  private readonly options: ExporterOptions;
  private readonly ports: ExporterPorts;
  private worker: Worker | null = null;
  private retry: NodeJS.Timeout | undefined;
  private closed = false;

  constructor(options: ExporterOptions, ports: ExporterPorts) {
    this.options = options;
    this.ports = ports;
    this.start();
  }

  async close(): Promise<void> {
    this.closed = true;
    clearTimeout(this.retry);
    await this.worker?.terminate();
  }

  private start(): void {
    try {
      this.worker = new Worker(new URL('worker.js', import.meta.url), {
        workerData: this.options,
        resourceLimits: { maxOldGenerationSizeMb: bounds.metricsHeapMiB },
      });
    } catch (error) {
      return this.failed(error);
    }
    this.worker.on('message', (message: WorkerMessage) => this.onMessage(message));
    this.worker.on('error', (error) => this.failed(error));
  }

  private onMessage(message: WorkerMessage): void {
    const { address, port } = this.options;
    if (this.closed) return;
    if (message === 'listening')
      return this.ports.log('info', `metrics at http://${withPort(address, port)}/metrics`);
    try {
      this.worker?.postMessage(this.ports.sample());
    } catch (error) {
      this.ports.log('warn', `METRICS_UNAVAILABLE: ${messageOf(error)}`);
      this.worker?.postMessage(null);
    }
  }

  private failed(error: unknown): void {
    if (this.closed) return;
    this.ports.log('warn', `METRICS_UNAVAILABLE: ${messageOf(error)}`);
    clearTimeout(this.retry);
    this.retry = setTimeout(() => this.start(), this.options.retryMs);
  }
}
