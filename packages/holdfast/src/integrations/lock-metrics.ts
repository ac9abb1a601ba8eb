/** Metrics of locks and the other primitives. The names are those that the dashboards query. */
import { Counter, Gauge, Histogram, type Registry } from 'prom-client';
import { collectors, SECONDS_BUCKETS } from '../base/node/collectors.ts';
import type { Observer } from '../client/report/instrumentation.ts';
import { scheduleMetrics } from './schedule-metrics.ts';

/** The metrics of a client. Lock names are not used as labels, because their number is unbounded. */
export function metricsObserver(registry: Registry): Required<Observer> {
  const registers = [registry];
  const counter = (name: string, help: string, ...labelNames: string[]): Counter =>
    new Counter({ name, help, labelNames, registers });
  const seconds = (name: string, help: string): Histogram =>
    new Histogram({ name, help, buckets: SECONDS_BUCKETS, registers });
  const total = counter('holdfast_acquire_total', 'Attempts to acquire, by result.', 'result');
  // A series starts at zero, so that a rate includes its first event.
  total.inc({ result: 'acquired' }, 0);
  const waitTimeout = seconds(
    'holdfast_acquire_wait_seconds',
    'Time until an attempt was answered.',
  );
  const held = seconds('holdfast_hold_seconds', 'Time between a grant and its end.');
  const lost = counter('holdfast_lost_total', 'Grants that ended without a release.');
  const late = counter(
    'holdfast_renew_late_total',
    'Renewals confirmed with less than a third of the TTL left, counted for each grant.',
  );
  let waiters = 0;
  collectors(registry, { Counter, Gauge }).gauge(
    'holdfast_waiters',
    'Attempts without an answer yet.',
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
