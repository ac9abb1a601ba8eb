/**
 * Process metrics: memory, CPU time, file descriptors, and event loop lag. We don't use
 * prom-client's default metrics, because they can't be stopped along with a server and they reset
 * the lag on every scrape.
 */
import { readdirSync } from 'node:fs';
import { monitorEventLoopDelay } from 'node:perf_hooks';
import type { Clock } from 'holdfast';
import { collectors, type Labels } from 'holdfast/internal';
import { Counter, Gauge, type Registry } from 'prom-client';

const LAG_RESOLUTION_MS = 20;
/** How long a peak stays visible. Resetting on each read would hide the peak from all readers but the first. */
const LAG_WINDOW_MS = 60_000;
const QUANTILES = [0.5, 0.99, 1];

/** Registers the metrics. Returns a function that stops the measurement of event loop lag. */
export function registerProcessMetrics(registry: Registry, clock: Clock): () => void {
  const { gauge, counter } = collectors(registry, { Counter, Gauge });
  const startedAtSeconds = clock.wall() / 1_000;
  gauge('process_start_time_seconds', 'Time at which the server started.', () => startedAtSeconds);
  gauge('process_resident_memory_bytes', 'Resident memory size in bytes.', () =>
    process.memoryUsage.rss(),
  );
  gauge('nodejs_heap_size_used_bytes', 'Heap in use.', () => process.memoryUsage().heapUsed);
  counter('process_cpu_seconds_total', 'User and system CPU time.', () => {
    const { user, system } = process.cpuUsage();
    return (user + system) / 1_000_000;
  });
  gauge('process_open_fds', 'Open file descriptors.', openDescriptors);
  return registerLagMetrics(registry, clock);
}

/** Only Linux has `/proc`; elsewhere the metric is left out. */
function openDescriptors(): number | undefined {
  try {
    return readdirSync('/proc/self/fd').length;
  } catch {
    return undefined;
  }
}

function registerLagMetrics(registry: Registry, clock: Clock): () => void {
  const delays = monitorEventLoopDelay({ resolution: LAG_RESOLUTION_MS });
  delays.enable();
  let sinceMs = clock.now();
  collectors(registry, { Counter, Gauge }).gauge(
    'holdfast_eventloop_lag_seconds{quantile}',
    'Event loop lag, measured over up to one minute.',
    () => {
      const lags = QUANTILES.map((quantile): readonly [Labels, number] => [
        { quantile: String(quantile) },
        lateness(quantile === 1 ? delays.max : delays.percentile(quantile * 100)),
      ]);
      if (clock.now() - sinceMs > LAG_WINDOW_MS) {
        delays.reset();
        sinceMs = clock.now();
      }
      return lags;
    },
  );
  return () => delays.disable();
}

/** The monitor reports the time between two of its ticks, which includes its resolution. */
function lateness(nanoseconds: number): number {
  return Math.max(0, nanoseconds / 1e9 - LAG_RESOLUTION_MS / 1_000);
}
