/**
 * Metrics of the schedules of this process. Their names are labels, because a program has a limited number of them, and
 * alerts must name the schedule.
 */

import { Counter, Gauge, Histogram, type Registry } from 'prom-client';
import { onAbort } from '../base/abort.ts';
import { collectors, type Labels, SECONDS_BUCKETS } from '../base/node/collectors.ts';
import type {
  Observer,
  SchedulerEvent,
  SchedulerStatus,
  TickEnd,
} from '../client/report/instrumentation.ts';

type ScheduleStatus = SchedulerStatus['schedules'][number];
type Sample = readonly [Labels, number];

const STATES: readonly ScheduleStatus['state'][] = ['waiting', 'running', 'paused', 'late'];
const RESULTS: readonly TickEnd['result'][] = [
  'done',
  'failed',
  'cancelled',
  'skipped',
  'missed',
  'refused',
];

export function scheduleMetrics(
  registry: Registry,
): Pick<Required<Observer>, 'onScheduler' | 'onTickStart' | 'onTickEnd'> {
  const { gauge, counter } = collectors(registry, { Counter, Gauge });
  /** One for each client with schedules. */
  const readers = new Set<SchedulerEvent['read']>();
  const ticks = new Map<string, number>();
  const takeovers = new Map<string, number>();
  const idOf = ({ schedule, result }: TickEnd): string => `${result} ${schedule}`;

  /** Two clients of this process may have the same schedule. */
  const schedules = (): Iterable<ScheduleStatus> => {
    const all = [...readers].flatMap((read) => read().schedules);
    return new Map(all.map((schedule) => [schedule.name, schedule])).values();
  };
  const samples = (of: (schedule: ScheduleStatus) => readonly Sample[]) => (): Sample[] =>
    [...schedules()].flatMap(of);
  const time = (schedule: string, date: Date | undefined): Sample[] =>
    date ? [[{ schedule }, date.getTime() / 1_000]] : [];

  gauge(
    'holdfast_scheduler_up',
    'Whether this process can start ticks. Absent if it has no schedules.',
    () => (readers.size > 0 ? Number([...readers].every((read) => read().isUp)) : undefined),
  );
  gauge(
    'holdfast_schedule_state{schedule,state}',
    'Whether a schedule is in this state.',
    samples(({ name: schedule, state: present }) =>
      STATES.map((state) => [{ schedule, state }, Number(state === present)]),
    ),
  );
  gauge(
    'holdfast_schedule_next_timestamp_seconds{schedule}',
    'The moment of the next tick.',
    samples(({ name, next }) => time(name, next)),
  );
  gauge(
    'holdfast_schedule_last_success_timestamp_seconds{schedule}',
    'When a tick last succeeded, in any process.',
    samples(({ name, lastDone }) => time(name, lastDone)),
  );
  // Every result has a series from the start, so that a rate includes the first tick.
  counter(
    'holdfast_schedule_ticks_total{schedule,result}',
    'Ticks whose result this process has recorded.',
    samples(({ name: schedule }) =>
      RESULTS.map((result) => [{ schedule, result }, ticks.get(idOf({ schedule, result })) ?? 0]),
    ),
  );
  counter(
    'holdfast_schedule_takeovers_total{schedule}',
    'Ticks that this process has continued, because another one was lost.',
    samples(({ name: schedule }) => [[{ schedule }, takeovers.get(schedule) ?? 0]]),
  );
  const late = new Histogram({
    name: 'holdfast_schedule_late_seconds',
    help: 'Time from a due tick to its first attempt.',
    buckets: SECONDS_BUCKETS,
    registers: [registry],
  });

  return {
    onScheduler({ read, signal }) {
      readers.add(read);
      onAbort(signal, () => readers.delete(read));
    },
    onTickStart({ schedule, attempt, isTakeover, lateMs }) {
      if (attempt === 1) late.observe(Math.max(lateMs, 0) / 1_000);
      if (isTakeover) count(takeovers, schedule);
    },
    onTickEnd: (event) => count(ticks, idOf(event)),
  };
}

function count(counts: Map<string, number>, id: string): void {
  counts.set(id, (counts.get(id) ?? 0) + 1);
}
