/** The metrics of guards: how many operations they admitted and refused. */
import { Counter, type Registry } from 'prom-client';
import type { AcceptEvent, GuardOptions, RejectEvent } from './grants/guard-options.ts';

export type GuardHooks = Required<Pick<GuardOptions, 'onAccept' | 'onReject'>>;

/** All kinds of guards, so that each has a value of 0 from the start. */
const GUARDS = ['cache', 'file', 'http', 'job', 'object', 'postgres', 'redis', 'stream'];

/** Counts by the kind of guard. A label for each resource would create too many series. */
export function guardMetrics(registry: Registry): GuardHooks {
  const counting = (name: string, help: string) => {
    const counter = new Counter({ name, help, labelNames: ['guard'], registers: [registry] });
    for (const guard of GUARDS) counter.inc({ guard }, 0);
    return ({ guard }: AcceptEvent | RejectEvent) => counter.inc({ guard });
  };
  return {
    onAccept: counting('holdfast_guard_accepted_total', 'Operations that a guard admitted.'),
    onReject: counting(
      'holdfast_guard_rejected_total',
      'Operations that a guard refused: stale, invalid, or without a required signature.',
    ),
  };
}
