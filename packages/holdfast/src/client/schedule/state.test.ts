/** Tests the steps of a schedule's state, which are pure functions. */
import { describe, expect, test } from 'vitest';
import { describeAttempts, parseState, statusOf } from './records.ts';
import type { Rules } from './rules.ts';
import {
  define,
  finish,
  handOver,
  type OpenTick,
  openTickNow,
  pause,
  resume,
  type ScheduleState,
  start,
} from './state.ts';

const HOUR_MS = 3_600_000;
const BEGIN_MS = Date.UTC(2027, 0, 1);
const HOURLY = { cron: '0 * * * *', timeZone: 'UTC' };
const RULES: Rules = {
  missed: 'once',
  missedMax: 3,
  overlap: 'skip',
  retries: 0,
  atMostOnce: false,
  historyMax: 100,
  backOffMs: 10_000,
};

const at = (hours: number): number => BEGIN_MS + hours * HOUR_MS;
const acceptAnyTick = (): boolean => true;

function hourly(): ScheduleState {
  return define(undefined, HOURLY, { nowMs: BEGIN_MS, by: 'a', definedBy: 'a' });
}

test('handovers do not count toward the limit of lost processes', () => {
  let state = hourly();
  for (let i = 0; i < 6; i++) {
    const step = start(state, RULES, at(1), acceptAnyTick);
    expect(step.started).toBeDefined();
    state = handOver(step.state, at(1));
  }
});

test.each(['skip', 'one-more', 'cancel'] as const)(
  'a paused schedule starts only ticks that `run` has requested (%s)',
  (overlap) => {
    const rules = { ...RULES, overlap, retries: 1 };
    const first = start(hourly(), rules, at(1), acceptAnyTick);
    const paused = pause(first.state);
    const failed = { state: 'failed' } as const;
    const { state } = finish(paused, rules, attempt(at(1), at(2.5)), failed);
    // The pause blocks both the retry and the tick that became due meanwhile.
    expect(start(state, rules, at(3.5), acceptAnyTick).started).toBeUndefined();
    const asked = openTickNow(state, at(3.6));
    expect(start(asked.state, rules, at(3.6), acceptAnyTick).started?.atMs).toBe(asked.atMs);
    expect(start(resume(state), rules, at(3.6), acceptAnyTick).started).toBeDefined();
  },
);

test('a pause holds back ticks that were asked for before it', () => {
  const asked = openTickNow(hourly(), at(0.5));
  const paused = pause(asked.state);
  expect(start(paused, RULES, at(0.5), acceptAnyTick).started).toBeUndefined();
  expect(start(resume(paused), RULES, at(0.5), acceptAnyTick).started?.atMs).toBe(asked.atMs);
});

/** Starts an attempt and returns it with the state. */
function started(state: ScheduleState, nowMs: number): { state: ScheduleState; tick: OpenTick } {
  const step = start(state, RULES, nowMs, acceptAnyTick);
  return { state: step.state, tick: step.started! };
}

function attempt(atMs: number, endedMs: number): Parameters<typeof finish>[2] {
  const tick = { atMs, attempts: 1, failures: 0 };
  return { tick, startedMs: atMs, endedMs, by: 'a', token: 7 };
}

test.each(['one-more', 'cancel'] as const)('a takeover leaves no backlog with %s', (overlap) => {
  const rules = { ...RULES, overlap };
  const lost = start(hourly(), rules, at(1), acceptAnyTick);
  const again = start(lost.state, rules, at(2.5), acceptAnyTick);
  const ended = { ...attempt(at(1), at(3.5)), tick: again.started! };
  const { state, reports } = finish(again.state, rules, ended, { state: 'done' });
  expect(state.open.map(({ atMs }) => atMs)).toEqual([at(3)]);
  expect(reports).toContainEqual({ atMs: at(2), state: 'skipped', why: 'a newer tick was due' });
});

test('after several takeovers, only the newest missed tick waits', () => {
  let state = hourly();
  for (const hours of [1, 2.5, 3.5]) ({ state } = start(state, RULES, at(hours), acceptAnyTick));
  expect(state.open.map(({ atMs }) => atMs)).toEqual([at(1), at(3)]);
});

describe('missed ticks', () => {
  test.each([
    ['skip', 0, { atMs: at(1), untilMs: at(5) }],
    ['once', 1, { atMs: at(1), untilMs: at(4) }],
    ['all', 3, { atMs: at(1), untilMs: at(2) }],
  ] as const)('%s runs %i of five', (missed, opened, skipped) => {
    const { state, reports } = start(hourly(), { ...RULES, missed }, at(5.5), acceptAnyTick);
    expect(state.open.map(({ atMs }) => atMs)).toEqual([at(3), at(4), at(5)].slice(3 - opened));
    expect(reports).toEqual([{ ...skipped, state: 'skipped', why: 'missed' }]);
    expect(state).toMatchObject({ nextMs: at(6), decidedMs: at(5) });
  });

  test('a tick that is less than a minute late is not missed', () => {
    const rules = { ...RULES, missed: 'skip' } as const;
    expect(start(hourly(), rules, at(1) + 59_000, acceptAnyTick).started?.atMs).toBe(at(1));
    expect(start(hourly(), rules, at(1) + 61_000, acceptAnyTick).started).toBeUndefined();
  });

  test('a paused schedule skips its ticks', () => {
    const { state, reports, started } = start(
      { ...hourly(), paused: true },
      RULES,
      at(1),
      acceptAnyTick,
    );
    expect({ started, next: state.nextMs }).toEqual({ started: undefined, next: at(2) });
    expect(reports).toEqual([{ atMs: at(1), state: 'skipped', why: 'paused' }]);
  });
});

describe('ticks that are due while the previous one runs', () => {
  test.each([
    ['skip', []],
    ['one-more', [at(3)]],
    ['cancel', [at(3)]],
  ] as const)('%s', (overlap, opened) => {
    const { state, tick } = started(hourly(), at(1));
    const end = attempt(tick.atMs, at(3.5));
    const step = finish(state, { ...RULES, overlap }, end, { state: 'done' });
    expect(step.state.open.map(({ atMs }) => atMs)).toEqual(opened);
    expect(step.reports.map((one) => one.state)).toEqual(['skipped', 'done']);
  });
});

test.each([
  [0.5, []],
  [1.5, [at(5)]],
])("while missed: 'all' catches up with a job of %d hours, it skips %j", (hours, skipped) => {
  const rules = { ...RULES, missed: 'all' } as const;
  const { state, started } = start(hourly(), rules, at(4.75), acceptAnyTick);
  const end = { ...attempt(started!.atMs, at(4.75 + hours)), startedMs: at(4.75) };
  const { reports } = finish(state, rules, end, { state: 'done' });
  expect(reports.filter((one) => one.state === 'skipped').map(({ atMs }) => atMs)).toEqual(skipped);
});

test("a tick that is due during a retry is an overlap, also with missed: 'all'", () => {
  const { state, tick } = started(hourly(), at(1));
  const retry = {
    ...attempt(at(1), at(2.4)),
    tick: { ...tick, attempts: 2, failures: 1 },
    startedMs: at(1.7),
  };
  const { reports } = finish(state, { ...RULES, missed: 'all' }, retry, { state: 'done' });
  expect(reports[0]).toMatchObject({ atMs: at(2), state: 'skipped' });
});

test("a tick that is due during a short takeover still runs with missed: 'all'", () => {
  const rules = { ...RULES, missed: 'all' } as const;
  const lost = start(hourly(), rules, at(1), acceptAnyTick);
  const again = start(lost.state, rules, at(3.8), acceptAnyTick);
  const end = { ...attempt(at(1), at(4.1)), tick: again.started!, startedMs: at(3.8) };
  const { state, reports } = finish(again.state, rules, end, { state: 'done' });
  expect(reports).toMatchObject([{ atMs: at(1), state: 'done' }]);
  expect(state.nextMs).toBe(at(4));
});

test('a schedule is late when no process takes over a lost tick, but not before a retry is due', () => {
  const statusAt = (state: ScheduleState, hours: number): string =>
    statusOf({ name: 's', state: { ...state, seenMs: at(1) }, runningMs: [] }, at(hours)).state;
  const { state } = started(hourly(), at(1));
  expect([statusAt(state, 1.01), statusAt(state, 1.1)]).toEqual(['waiting', 'late']);
  const rules = { ...RULES, retries: 1, backOffMs: HOUR_MS / 2 };
  const failed = finish(state, rules, attempt(at(1), at(1)), { state: 'failed' }).state;
  expect([statusAt(failed, 1.4), statusAt(failed, 1.6)]).toEqual(['waiting', 'late']);
});

test('a slow job that always fails builds no backlog', () => {
  const rules = { ...RULES, overlap: 'one-more', retries: 2 } as const;
  let state = hourly();
  for (let hours = 1.5; hours < 100; hours += 2) {
    const step = start(state, rules, at(hours), acceptAnyTick);
    const end = attempt(step.started!.atMs, at(hours + 2));
    ({ state } = finish(step.state, rules, end, { state: 'failed', why: 'no' }));
  }
  expect(state.open.length).toBeLessThan(10);
});

test('a failed tick is repeated after a growing back-off, and then reported', () => {
  const rules = { ...RULES, retries: 2 };
  let state = hourly();
  const pauses: number[] = [];
  for (let nowMs = at(1); ; ) {
    const step = start(state, rules, nowMs, acceptAnyTick);
    const end = attempt(step.started!.atMs, nowMs);
    const ended = finish(step.state, rules, end, { state: 'failed', why: 'no' });
    state = ended.state;
    const { notBeforeMs } = state.open[0] ?? {};
    if (notBeforeMs === undefined) {
      expect(ended.reports).toMatchObject([
        { atMs: at(1), state: 'failed', attempts: 3, why: 'no' },
      ]);
      break;
    }
    expect(start(state, rules, notBeforeMs - 1, acceptAnyTick).started).toBeUndefined();
    pauses.push(notBeforeMs - nowMs);
    nowMs = notBeforeMs;
  }
  expect(pauses).toEqual([10_000, 20_000]);
});

test('a tick starts again after the loss of its process, and fails after five losses', () => {
  let state = hourly();
  for (let lost = 0; lost < 5; lost++) {
    const step = start(state, RULES, at(1), acceptAnyTick);
    expect(step.started).toMatchObject({ atMs: at(1), attempts: lost + 1 });
    state = step.state;
  }
  const { reports, started } = start(state, RULES, at(1), acceptAnyTick);
  expect(started).toBeUndefined();
  expect(reports).toMatchObject([{ atMs: at(1), state: 'failed', takenOver: 5 }]);
});

describe('a scheduled time is processed at most once', () => {
  const decided = started(hourly(), at(3)).state;

  test('when the clock of a process is behind', () => {
    expect(start({ ...decided, open: [] }, RULES, at(2), acceptAnyTick).started).toBeUndefined();
  });

  test('when a process with a clock that is behind changes the expression', () => {
    const about = { nowMs: at(2), decidedMs: 0, by: 'b', definedBy: 'b' };
    const changed = define(decided, { ...HOURLY, cron: '0,30 * * * *' }, about);
    expect(changed.nextMs).toBe(at(3.5));
  });
});

test('changing the expression keeps a due tick', () => {
  const about = { nowMs: at(1.5), decidedMs: 0, by: 'b', definedBy: 'b' };
  const changed = define(hourly(), { ...HOURLY, cron: '0 0 * * *' }, about);
  expect(start(changed, RULES, at(1.5), acceptAnyTick).started?.atMs).toBe(at(1));
});

test.each(['text', '{"open":[]}', '{"cron":"* * * * *"}'])(
  '%s is not read as a state',
  (stored) => {
    expect(() => parseState({ key: 'k', value: stored, version: 1 })).toThrow(
      'not the state of a schedule',
    );
  },
);

test.each([
  [{ attempts: 1 }, ''],
  [{ attempts: 2, takenOver: 1, why: 'no paper' }, '2 attempts; taken over; no paper'],
  [{ takenOver: 2, refused: 1 }, 'taken over 2 times; refused as stale'],
  [{ refused: 2 }, 'refused as stale 2 times'],
])('the attempts %j are described as "%s"', (report, expected) => {
  expect(describeAttempts({ atMs: at(0), ...report })).toBe(expected);
});

test('a caller can add no more than 100 open ticks', () => {
  let state = hourly();
  for (let i = 0; i < 100; i++) ({ state } = openTickNow(state, at(0.5)));
  expect(() => openTickNow(state, at(0.5))).toThrow(/100 ticks are waiting/);
});

test('a tick that began with atMostOnce fails after a crash or a hand-over, also in a process without the option', () => {
  const { state } = start(hourly(), { ...RULES, atMostOnce: true }, at(1), acceptAnyTick);
  for (const interrupted of [state, handOver(state, at(1))]) {
    expect(start(interrupted, RULES, at(1.5), acceptAnyTick)).toMatchObject({
      started: undefined,
      state: { open: [] },
      reports: [{ atMs: at(1), state: 'failed', attempts: 1 }],
    });
  }
});
