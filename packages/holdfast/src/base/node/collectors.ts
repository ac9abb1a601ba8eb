/** Defines prom-client metrics whose values live elsewhere and are read at scrape time. */
import type { Counter, Gauge, Registry } from 'prom-client';

type Labels = Readonly<Record<string, string>>;

/** A single value, a value for each set of labels, or `undefined` if the value is unknown. */
type Reading = number | undefined | Iterable<readonly [Labels, number]>;

/** Bucket boundaries for all duration histograms, from 0.5 ms to 8 s. */
export const SECONDS_BUCKETS: number[] = Array.from({ length: 15 }, (_, i) => 0.0005 * 2 ** i);

/**
 * `series` is the metric name followed by its label names: `holdfast_example_total{method,code}`.
 */
type Register = (series: string, help: string, read: () => Reading) => void;

/** The caller passes in the metric classes, so this file loads without the optional prom-client. */
export function collectors(
  registry: Registry,
  classes: { readonly Counter: typeof Counter; readonly Gauge: typeof Gauge },
): { gauge: Register; counter: Register } {
  const register =
    (Metric: typeof Gauge | typeof Counter): Register =>
    (series, help, read) => {
      const [name, ...labelNames] = series.match(/\w+/g)!;
      const collect = (): void => {
        const reading = read() ?? [];
        metric.reset();
        // Remove the default series, or an unlabeled metric with an unknown value would report 0.
        metric.remove({});
        if (typeof reading === 'number') metric.inc(reading);
        else for (const [labels, value] of reading) metric.inc(labels, value);
      };
      const metric = new Metric({ name, help, labelNames, registers: [registry], collect });
    };
  return { gauge: register(classes.Gauge), counter: register(classes.Counter) };
}
