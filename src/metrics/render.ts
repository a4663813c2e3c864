/** A sample in the text format of Prometheus. */
import { AggregatorRegistry, Registry } from 'prom-client';

import type { LatencyHistogram } from '../lib/latencies.js';
import { catalog, type Metric, type Series } from './catalog.js';
import type { MetricsSample } from './sample.js';

export const contentType = Registry.PROMETHEUS_CONTENT_TYPE;

interface Value {
  readonly labels: Series[0];
  readonly value: number;
  readonly metricName?: string;
}

export function render(sample: MetricsSample): Promise<string> {
  const metrics = catalog.map((metric) => {
    const { name, help, type } = metric;
    return { name, help, type, aggregator: 'first', values: valuesOf(metric, sample) };
  });
  // This is how prom-client takes values that were counted elsewhere: its Histogram accepts only single observations.
  const registry = AggregatorRegistry.aggregate([metrics.filter(({ values }) => values.length > 0)]);
  registry.setDefaultLabels({ vm: sample.status.cluster, replica: sample.status.node });
  return registry.metrics();
}

function valuesOf(metric: Metric, sample: MetricsSample): Value[] {
  if (metric.type === 'histogram') return histogramValues(metric.name, metric.read(sample));
  const found = metric.read(sample) ?? [];
  if (typeof found === 'number') return [{ labels: {}, value: found }];
  return found.map(([labels, value]) => ({ labels, value }));
}

function histogramValues(name: string, { counts, sumNs }: LatencyHistogram): Value[] {
  let total = 0;
  const buckets = counts.map((count, i) => {
    total += count;
    const le = i === counts.length - 1 ? '+Inf' : String(2 ** i / 1e6);
    return { metricName: `${name}_bucket`, labels: { le }, value: total };
  });
  return [
    ...buckets,
    { metricName: `${name}_sum`, labels: {}, value: sumNs / 1e9 },
    { metricName: `${name}_count`, labels: {}, value: total },
  ];
}
