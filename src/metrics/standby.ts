/** The metrics of a standby. It has no daemons, so the command that updates it serves them. */
import { once } from 'node:events';
import { createServer, type Server } from 'node:http';

import { Gauge, Registry } from 'prom-client';

import { bounds } from '../lib/bounds.js';
import { FalconError, messageOf } from '../lib/errors.js';

export interface StandbySample {
  readonly cluster: string;
  /** For each host with disks, when its point was taken, in ISO 8601; null: it is not known to have one. */
  readonly hosts: readonly { readonly node: string; readonly pointAt: string | null }[];
  readonly isFailing: boolean;
}

export const standbyMetrics = {
  lag: {
    name: 'falcon_standby_lag_seconds',
    help: 'The age of the point that a host of the standby holds. +Inf if it has none, or is unreachable.',
  },
  failing: { name: 'falcon_standby_failing', help: '1 while the updates of the standby fail.' },
} as const;

export function renderStandby({ cluster, hosts, isFailing }: StandbySample, nowMs: number): Promise<string> {
  const registry = new Registry();
  registry.setDefaultLabels({ vm: cluster });
  const lag = new Gauge({ ...standbyMetrics.lag, labelNames: ['replica'], registers: [registry] });
  for (const { node, pointAt } of hosts)
    lag.set({ replica: node }, pointAt === null ? Infinity : Math.max(0, nowMs - Date.parse(pointAt)) / 1000);
  new Gauge({ ...standbyMetrics.failing, registers: [registry] }).set(Number(isFailing));
  return registry.metrics();
}

/** The lag is computed at each scrape, so it grows while an update hangs. Errors: METRICS_UNAVAILABLE. */
export async function serveStandbyMetrics(
  host: string,
  port: number,
  sample: () => StandbySample,
): Promise<Server> {
  const server = createServer({ requestTimeout: bounds.metricsRequestMs }, ({ url = '' }, response) => {
    if (url.split('?')[0] !== '/metrics')
      return void response.writeHead(404).end('metrics are at /metrics\n');
    void renderStandby(sample(), Date.now()).then((text) =>
      response.writeHead(200, { 'Content-Type': Registry.PROMETHEUS_CONTENT_TYPE }).end(text),
    );
  });
  server.maxConnections = bounds.metricsConnectionsMax;
  server.timeout = 2 * bounds.metricsRequestMs;
  try {
    await once(server.listen(port, host), 'listening');
  } catch (error) {
    throw new FalconError('METRICS_UNAVAILABLE', messageOf(error), { cause: error });
  }
  return server;
}
