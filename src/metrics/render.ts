/** A sample in the text format of Prometheus. */
import { AggregatorRegistry, Registry } from 'prom-client';

import { catalog } from './catalog.js';
import type { Metric, Series } from './catalog.js';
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
  // This is how prom-client takes values that were counted elsewhere: its Summary accepts only single observations.
  const registry = AggregatorRegistry.aggregate([metrics.filter(({ values }) => values.length > 0)]);
  registry.setDefaultLabels({ vm: sample.status.cluster, replica: sample.status.node });
  return registry.metrics();
}

function valuesOf(metric: Metric, sample: MetricsSample): Value[] {
  if (metric.type === 'summary')
    return Object.entries(metric.read(sample)).map(([part, value]) => ({
      metricName: `${metric.name}_${part}`,
      labels: {},
      value,
    }));
  const found = metric.read(sample) ?? [];
  if (typeof found === 'number') return [{ labels: {}, value: found }];
  return found.map(([labels, value]) => ({ labels, value }));
}
