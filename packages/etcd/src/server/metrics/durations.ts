/**
 * Lightweight histograms that are cheap enough to update on every call and commit. We avoid
 * prom-client's `Histogram` because it hashes the labels for every observation.
 */

import { type Labels, SECONDS_BUCKETS } from 'holdfast/internal';
import type { Metric, Registry } from 'prom-client';

const BOUNDS = [...SECONDS_BUCKETS, Number.POSITIVE_INFINITY];

export class Durations {
  count = 0;
  #sum = 0;
  readonly #buckets = BOUNDS.map(() => 0);

  observe(seconds: number): void {
    let bucket = 0;
    while (seconds > BOUNDS[bucket]!) bucket++;
    this.#buckets[bucket]!++;
    this.#sum += seconds;
    this.count++;
  }

  /** In the form of `Histogram.get()`. */
  values(name: string, labels: Labels = {}): object[] {
    let value = 0;
    const buckets = this.#buckets.map((count, i) => {
      value += count;
      const le = SECONDS_BUCKETS[i] ?? '+Inf';
      return { metricName: `${name}_bucket`, labels: { ...labels, le }, value };
    });
    const sum = { metricName: `${name}_sum`, labels, value: this.#sum };
    return [...buckets, sum, { metricName: `${name}_count`, labels, value }];
  }
}

export function registerDurations(
  registry: Registry,
  { name, help }: { readonly name: string; readonly help: string },
  read: () => object[],
): void {
  // The registry needs only `get` to write the page.
  const get = async () => ({ name, help, type: 'histogram', values: read() });
  registry.registerMetric({ name, get } as unknown as Metric);
}
