/**
 * Compares run times with a reference that steps through the clock, around every kind of clock
 * change in every time zone.
 */
import { expect, test } from 'vitest';
import { newestMoments, nextMoment } from './expression.ts';
import { type ClockChange, findChanges } from './time-zones.ts';

const STEP_MS = 5 * 60_000;
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

/** Returns one example for each combination of offsets and time of day. */
function listKindsOfChanges(): (ClockChange & { timeZone: string })[] {
  const changes = Intl.supportedValuesOf('timeZone').flatMap((timeZone) =>
    findChanges(timeZone, Date.UTC(2026, 0, 1), Date.UTC(2029, 0, 1)).map((change) => ({
      ...change,
      timeZone,
    })),
  );
  const kindOf = ({ atMs, beforeMs, afterMs }: ClockChange) =>
    `${atMs % DAY_MS} ${beforeMs} ${afterMs}`;
  return [...new Map(changes.map((change) => [kindOf(change), change])).values()];
}

function matches(cron: string, localMs: number): boolean {
  const date = new Date(localMs);
  const [minutes = '', hours = '', , , weekdays = ''] = cron.split(' ');
  const has = (field: string, value: number) =>
    field.startsWith('*')
      ? value % Number(field.slice(2) || 1) === 0
      : field.split(',').includes(`${value}`);
  return (
    has(minutes, date.getUTCMinutes()) &&
    has(hours, date.getUTCHours()) &&
    has(weekdays, date.getUTCDay())
  );
}

function listRuns(cron: string, { atMs, beforeMs, afterMs }: ClockChange): number[] {
  const isFixed = !cron.startsWith('*') && !cron.startsWith('0 *');
  const runs: number[] = [];
  let reachedMs = atMs - 16 * DAY_MS + beforeMs;
  for (let nowMs = atMs - 16 * DAY_MS; nowMs < atMs + 9 * DAY_MS; nowMs += STEP_MS) {
    const localMs = nowMs + (nowMs < atMs ? beforeMs : afterMs);
    let hasPassedMatch = false;
    for (; reachedMs <= localMs; reachedMs += STEP_MS) hasPassedMatch ||= matches(cron, reachedMs);
    if (isFixed ? hasPassedMatch : matches(cron, localMs)) runs.push(nowMs);
  }
  return runs;
}

function listExpressions({ atMs, beforeMs, afterMs }: ClockChange): string[] {
  const affected = new Date(atMs + Math.min(beforeMs, afterMs));
  const [hour, weekday] = [affected.getUTCHours(), affected.getUTCDay()];
  return [
    `0,30 ${hour} * * *`,
    `15 ${hour} * * ${weekday}`,
    `0,45 ${hour},${(hour + 1) % 24} * * *`,
    `*/20 ${hour} * * *`,
    '*/20 * * * *',
    '0 * * * *',
  ];
}

test('run times match the reference around every kind of clock change', () => {
  const changes = listKindsOfChanges();
  expect(changes.length).toBeGreaterThan(30);
  const distancesMs = [-25, -2, -1, -0.5, -0.25, 0, 0.25, 0.5, 1, 2, 25].flatMap((hours) => [
    hours * HOUR_MS - 1,
    hours * HOUR_MS,
  ]);
  for (const change of changes) {
    for (const cron of listExpressions(change)) {
      const expression = { cron, timeZone: change.timeZone };
      const runs = listRuns(cron, change);
      for (const nowMs of distancesMs.map((ms) => change.atMs + ms)) {
        const next = runs.findIndex((runMs) => runMs > nowMs);
        expect(
          [...newestMoments(expression, nowMs, 2), nextMoment(expression, nowMs)],
          `${cron} in ${change.timeZone} at ${new Date(nowMs).toISOString()}`,
        ).toEqual(runs.slice(next - 2, next + 1));
      }
    }
  }
}, 120_000);
