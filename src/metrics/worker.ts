/** The metrics thread: an HTTP server that asks the daemon's event loop for a sample when its last one is too old. */
import { createServer, type ServerResponse } from 'node:http';
import { parentPort, workerData } from 'node:worker_threads';

import { assert } from '../lib/assert.js';
import { bounds } from '../lib/bounds.js';
import type { ExporterOptions, WorkerMessage } from './exporter.js';
import { contentType, render } from './render.js';
import type { MetricsSample } from './sample.js';

assert(parentPort !== null, 'the metrics server runs in a worker thread');
const daemon = parentPort;
const { address, port, maxAgeMs } = workerData as ExporterOptions;
const post = (message: WorkerMessage): void => daemon.postMessage(message);

/** `text` is null if the daemon could not take a sample. */
let latest: { readonly text: string | null; readonly at: number } | null = null;
/** At most one request for a sample is outstanding, however long the event loop takes. */
let asked = false;
const waiting = new Set<ServerResponse>();

function reply(response: ServerResponse, text: string | null): void {
  if (text === null) response.writeHead(503).end('the replica gives no sample\n');
  else response.writeHead(200, { 'Content-Type': contentType }).end(text);
}

function scrape(response: ServerResponse): void {
  if (latest !== null && performance.now() - latest.at < maxAgeMs) return reply(response, latest.text);
  if (!asked) post('sample');
  asked = true;
  // A replica that hangs must fail its scrapes, and never pass with an old sample.
  if (waiting.size >= bounds.metricsConnectionsMax) return reply(response, null);
  waiting.add(response);
  const timer = setTimeout(() => waiting.delete(response) && reply(response, null), bounds.metricsRequestMs);
  response.once('close', () => {
    clearTimeout(timer);
    waiting.delete(response);
  });
}

async function publish(sample: MetricsSample | null): Promise<void> {
  const text = sample && (await render(sample));
  latest = { text, at: performance.now() };
  asked = false;
  for (const response of waiting) reply(response, text);
  waiting.clear();
}

daemon.on('message', (sample: MetricsSample | null) => void publish(sample));

const limits = {
  headersTimeout: bounds.metricsRequestMs,
  requestTimeout: bounds.metricsRequestMs,
  connectionsCheckingInterval: bounds.metricsRequestMs,
};
const server = createServer(limits, ({ method, url = '' }, response) => {
  if (url.split('?')[0] !== '/metrics') response.writeHead(404).end('metrics are at /metrics\n');
  else if (method !== 'GET' && method !== 'HEAD') response.writeHead(405, { Allow: 'GET, HEAD' }).end();
  else scrape(response);
});
// The file descriptors are the replica's own.
server.maxConnections = bounds.metricsConnectionsMax;
server.timeout = 2 * bounds.metricsRequestMs;
server.listen(port, address, () => post('listening'));
