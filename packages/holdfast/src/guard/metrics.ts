/** Counts the operations that guards accept and reject. */
import { Counter, type Registry } from 'prom-client';
import type { AcceptEvent, GuardOptions, RejectEvent } from './grants/guard-options.ts';

export type GuardHooks = Required<Pick<GuardOptions, 'onAccept' | 'onReject'>>;

/** The kinds of guard, listed so that each counter starts at 0. */
const GUARDS = ['cache', 'file', 'http', 'job', 'object', 'postgres', 'redis', 'stream'];

/** Counts by kind of guard. Labeling by resource would create too many time series. */
export function guardMetrics(registry: Registry): GuardHooks {
  const counting = (name: string, help: string) => {
    const counter = new Counter({ name, help, labelNames: ['guard'], registers: [registry] });
    for (const guard of GUARDS) counter.inc({ guard }, 0);
    return ({ guard }: AcceptEvent | RejectEvent) => counter.inc({ guard });
  };
  return {
    onAccept: counting('holdfast_guard_accepted_total', 'Operations that a guard accepted.'),
    onReject: counting(
      'holdfast_guard_rejected_total',
      'Operations that a guard rejected because the token was stale, invalid, or missing a required signature.',
    ),
  };
}
