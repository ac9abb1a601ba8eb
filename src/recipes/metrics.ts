/** Metrics of locks and the other recipes. The names are those that the dashboards query. */
import type { Metrics } from '../base/metrics.ts';
import type { ErrorCode } from '../model/errors.ts';
import type { Observer } from './instrumentation.ts';
import { scheduleMetrics } from './schedule-metrics.ts';

export interface LockMetrics {
  waitStarted(): void;
  waitEnded(result: 'acquired' | 'busy' | ErrorCode, waitMs: number): void;
  holdEnded(heldMs: number): void;
}

/** Lock names are not used as labels, because their number is unbounded. */
function lockMetrics(metrics: Metrics): LockMetrics {
  let waiters = 0;
  const total = metrics.counter('holdfast_acquire_total', 'Attempts to acquire, by their result.', [
    { result: 'acquired' },
  ]);
  const wait = metrics
    .histogram('holdfast_acquire_wait_seconds', 'Time until an attempt to acquire was answered.')
    .series({});
  const held = metrics
    .histogram('holdfast_hold_seconds', 'Time between a grant and its end.')
    .series({});
  metrics.gauge('holdfast_waiters', 'Attempts to acquire without an answer yet.', () => waiters);
  return {
    waitStarted() {
      waiters++;
    },
    waitEnded(result, waitMs) {
      waiters--;
      total.add({ result });
      wait.observe(waitMs / 1_000);
    },
    holdEnded: (heldMs) => held.observe(heldMs / 1_000),
  };
}

/** The metrics of a client: those of locks, of its renewals, and of its schedules. */
export function metricsObserver(metrics: Metrics): Required<Observer> {
  const locks = lockMetrics(metrics);
  const lost = metrics.counter('holdfast_lost_total', 'Grants that ended without a release.');
  const late = metrics.counter(
    'holdfast_renew_late_total',
    'Renewals confirmed with less than a third of the TTL left, counted for each grant.',
  );
  return {
    ...scheduleMetrics(metrics),
    onAcquireStart: () => locks.waitStarted(),
    onAcquireEnd: ({ result, waitMs }) => locks.waitEnded(result, waitMs),
    onHoldEnd: ({ reason, heldMs }) => {
      locks.holdEnded(heldMs);
      if (reason !== 'released' && reason !== 'closed') lost.add();
    },
    onRenewal: ({ late: isLate }) => {
      if (isLate) late.add();
    },
  };
}
