import { afterEach, beforeEach, expect, test } from 'vitest';
import { turn } from '../../test/support/waiting.ts';
import { utf8 } from '../base/bytes.ts';
import { ManualClock } from '../base/clock.ts';
import { seededRandom } from '../base/random.ts';
import type { Kv } from '../kv/contract.ts';
import { openMemoryKv } from '../kv/memory/kv.ts';
import { prefixRange } from '../kv/model/range.ts';
import { RefusalReporter } from './refusals.ts';

const HOUR_MS = 3_600_000;

let clock: ManualClock;
let engine: Kv;
let refusals: RefusalReporter;

beforeEach(async () => {
  clock = new ManualClock();
  const random = seededRandom(1);
  engine = await openMemoryKv({ clock, random });
  refusals = new RefusalReporter({ engine, clock, random, namespace: '' });
});
afterEach(() => engine.close());

function refuse(token: number): void {
  refusals.report({ guard: 'http', resource: 'orders', token, mark: 2 ** 40 });
}

async function recordsAfter(ms: number): Promise<number> {
  const untilMs = clock.now() + ms;
  do {
    for (let i = 0; i < 20; i++) await turn();
    clock.advanceTo(Math.min(untilMs, clock.nextAlarmAt() ?? untilMs));
  } while (clock.now() < untilMs);
  const { count } = await engine.range({
    ...prefixRange(utf8('.holdfast/refused/')),
    countOnly: true,
  });
  return count;
}

test('records are limited to 100 an hour, so that invented tokens cannot fill the store', async () => {
  for (let token = 1; token <= 1_000; token++) refuse(token);
  expect(await recordsAfter(5_000)).toBe(100);
  refuse(5_000);
  expect(await recordsAfter(5_000)).toBe(100);
  await recordsAfter(HOUR_MS);
  refuse(5_000);
  expect(await recordsAfter(5_000)).toBe(101);
});

test('after its lease was revoked, the reporter uses a new one', async () => {
  refuse(7);
  expect(await recordsAfter(5_000)).toBe(1);
  const { kvs } = await engine.range(prefixRange(utf8('.holdfast/refused/')));
  await engine.revokeLease(kvs[0]!.lease);
  refuse(7);
  expect(await recordsAfter(5_000)).toBe(0);
  refuse(7);
  expect(await recordsAfter(5_000)).toBe(1);
});

test('records expire a day after the last use of their lease', async () => {
  refuse(7);
  expect(await recordsAfter(5_000)).toBe(1);
  expect(await recordsAfter(24 * HOUR_MS)).toBe(0);
});
