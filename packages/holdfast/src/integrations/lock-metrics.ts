/** Metrics for locks and the other primitives. The dashboards depend on these metric names. */
import { Counter, Gauge, Histogram, type Registry } from 'prom-client';
import { collectors, SECONDS_BUCKETS } from '../base/node/collectors.ts';
import type { Observer } from '../client/report/instrumentation.ts';
import { scheduleMetrics } from './schedule-metrics.ts';

/**
 * Creates an observer that records a client's metrics. Lock names aren't used as labels, because
 * their cardinality is unbounded.
 */
export function metricsObserver(registry: Registry): Required<Observer> {
  const registers = [registry];
  const counter = (name: string, help: string, ...labelNames: string[]): Counter =>
    new Counter({ name, help, labelNames, registers });
  const seconds = (name: string, help: string): Histogram =>
    new Histogram({ name, help, buckets: SECONDS_BUCKETS, registers });
  const total = counter(
    'holdfast_acquire_total',
    'Attempts to acquire a lock, by result.',
    'result',
  );
  // Start the series at zero, so that a rate includes the first event.
  total.inc({ result: 'acquired' }, 0);
  const waitTimeout = seconds(
    'holdfast_acquire_wait_seconds',
    'Time spent waiting to acquire a lock, whether or not the attempt succeeded.',
  );
  const held = seconds(
    'holdfast_hold_seconds',
    'Time from acquiring a lock to releasing or losing it.',
  );
  const lost = counter('holdfast_lost_total', 'Locks that were lost instead of released.');
  const late = counter(
    'holdfast_renew_late_total',
    'Renewals confirmed with less than a third of the TTL left, counted once per held lock.',
  );
  let waiters = 0;
  collectors(registry, { Counter, Gauge }).gauge(
    'holdfast_waiters',
    'Calls that are currently waiting to acquire a lock.',
    () => waiters,
  );
  return {
    ...scheduleMetrics(registry),
    onAcquireStart: () => void waiters++,
    onAcquireEnd: ({ result, waitMs }) => {
      waiters--;
      total.inc({ result });
      waitTimeout.observe(waitMs / 1_000);
    },
    onHoldEnd: ({ reason, heldMs }) => {
      held.observe(heldMs / 1_000);
      if (reason !== 'released' && reason !== 'closed') lost.inc();
    },
    onRenewal: ({ late: isLate }) => {
      if (isLate) late.inc();
    },
  };
}
