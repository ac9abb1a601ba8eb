/** Metrics of prom-client whose values are kept elsewhere, and read when the page is requested. */
import type { Counter, Gauge, Registry } from 'prom-client';

export type Labels = Readonly<Record<string, string>>;

/** A single value, a value for each set of labels, or `undefined` if the value is unknown. */
export type Reading = number | undefined | Iterable<readonly [Labels, number]>;

/** The upper bounds of all histograms of durations: from 0.5 ms to 8 s. */
export const SECONDS_BUCKETS: number[] = Array.from({ length: 15 }, (_, i) => 0.0005 * 2 ** i);

/** `series` is the name of the metric with the names of its labels: `holdfast_example_total{method,code}`. */
type Register = (series: string, help: string, read: () => Reading) => void;

/** The caller passes the classes, so that this file loads without prom-client, which is an optional peer. */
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
        // A metric without labels would show 0 for an unknown value.
        metric.remove({});
        if (typeof reading === 'number') metric.inc(reading);
        else for (const [labels, value] of reading) metric.inc(labels, value);
      };
      const metric = new Metric({ name, help, labelNames, registers: [registry], collect });
    };
  return { gauge: register(classes.Gauge), counter: register(classes.Counter) };
}
