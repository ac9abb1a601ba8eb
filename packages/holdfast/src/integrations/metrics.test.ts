/** Tests the metrics and observer events that clients and guards report. */

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { Registry } from 'prom-client';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { statsOf } from '#support/client-stats.ts';
import { runOnce } from '#support/schedules.ts';
import { eventually, turn } from '#support/waiting.ts';
import { advanceManualClock } from '../../../../test/suites/primitives/manual-time.ts';
import type { Backend } from '../backend/contract.ts';
import { openMemoryBackend } from '../backend/memory.ts';
import { ManualClock } from '../base/clock.ts';
import { connect, type LockClient } from '../client/client.ts';
import type { AcquireResult, HoldEnd } from '../client/report/instrumentation.ts';
import { guardFiles } from '../guard/file/index.ts';
import { faultyBackend } from '../testing/faults.ts';
import { failWith, onMethod } from '../testing/verdicts.ts';
import { type HoldfastMetrics, holdfastMetrics } from './metrics.ts';

const held = (token: number) => ({ lock: 'r', token });

let backend: Backend;
let metrics: HoldfastMetrics;
let registry: Registry;
let locks: LockClient;

beforeEach(async () => {
  backend = openMemoryBackend();
  registry = new Registry();
  metrics = holdfastMetrics(registry);
  locks = await connect(backend, { observer: metrics.observer });
});

afterEach(async () => {
  await locks.close();
  await backend.close();
});

async function value(series: string): Promise<number> {
  const line = (await registry.metrics()).split('\n').find((text) => text.startsWith(`${series} `));
  if (line === undefined) throw new Error(`${series} is not there`);
  return Number(line.slice(series.length + 1));
}

test('a client counts acquires, waiters, and holds, without using lock names as labels', async () => {
  const grant = await locks.acquire('like-no-other');
  expect(await locks.tryAcquire('like-no-other')).toBeUndefined();
  const waiting = locks.acquire('like-no-other');
  expect(await value('holdfast_waiters')).toBe(1);
  expect(await value('holdfast_hold_seconds_count')).toBe(0);
  await pause(40);
  await grant.release();
  await (await waiting).release();
  expect(await value('holdfast_waiters')).toBe(0);
  expect(await value('holdfast_acquire_total{result="acquired"}')).toBe(2);
  expect(await value('holdfast_acquire_total{result="busy"}')).toBe(1);
  expect(await value('holdfast_acquire_wait_seconds_count')).toBe(3);
  expect(await value('holdfast_acquire_wait_seconds_sum')).toBeGreaterThan(0.03);
  expect(await value('holdfast_hold_seconds_count')).toBe(2);
  expect(await value('holdfast_lost_total')).toBe(0);
  expect(await registry.metrics()).not.toContain('like-no-other');
});

test('a lost grant is counted', async () => {
  const { session } = await locks.acquire('a');
  await backend.end(session.id);
  await eventually(async () => (await value('holdfast_lost_total')) === 1, 'the loss to be seen');
  expect(await value('holdfast_hold_seconds_count')).toBe(1);
});

test('scheduled runs are counted by result', async () => {
  const runs = (result: string) =>
    value(`holdfast_schedule_runs_total{schedule="billing",result="${result}"}`);
  await runOnce(locks, 'billing');
  expect([await runs('completed'), await runs('failed')]).toEqual([1, 0]);
  await runOnce(locks, 'billing', () => Promise.reject(new Error('no paper')));
  expect([await runs('completed'), await runs('failed')]).toEqual([1, 1]);
  expect(await value('holdfast_schedule_late_seconds_count')).toBe(2);
});

test('interrupted runs and takeovers are counted', async () => {
  const counts = () =>
    Promise.all([
      value('holdfast_schedule_runs_total{schedule="billing",result="interrupted"}'),
      value('holdfast_schedule_takeovers_total{schedule="billing"}'),
    ]);
  await runOnce(locks, 'billing');
  expect(await counts()).toEqual([0, 0]);
  await runOnce(locks, 'billing', ({ attempt, grant }) => attempt === 1 && grant.release());
  expect(await counts()).toEqual([1, 1]);
});

test('a guard counts accepted and rejected tokens', async () => {
  const path = mkdtempSync(join(tmpdir(), 'holdfast-metrics-'));
  const guard = await guardFiles(path, { lock: 'r', ...metrics.guard });
  await guard.withFence(held(34), (dir) => dir.write('a', 'new'));
  await guard.withFence(held(33), (dir) => dir.write('a', 'old')).catch(() => {});
  await guard.withFence('nonsense', (dir) => dir.write('a', 'x')).catch(() => {});
  expect(await value('holdfast_guard_accepted_total{guard="file"}')).toBe(1);
  expect(await value('holdfast_guard_rejected_total{guard="file"}')).toBe(2);
  await guard.close();
  rmSync(path, { recursive: true, force: true });
});

test('an observer receives each acquire and each hold, and its errors are ignored', async () => {
  const events: (AcquireResult | HoldEnd)[] = [];
  const own = await connect(backend, {
    observer: {
      onAcquireStart: () => {
        throw new Error('of the hook');
      },
      onAcquireEnd: (event) => events.push(event),
      onHoldEnd: (event) => events.push(event),
    },
  });
  const token = await own.withLock('a', (grant) => grant.token);
  expect(events).toMatchObject([
    { primitive: 'lock', name: 'a', result: 'acquired', token },
    { primitive: 'lock', name: 'a', reason: 'released', token },
  ]);
  await own.close();
});

test('stats count the live sessions and the grants held on them', async () => {
  expect(statsOf(locks)).toEqual({ sessions: 0, grants: 0 });
  const grant = await locks.acquire('a');
  const both = await locks.acquire(['b', 'c']);
  expect(statsOf(locks)).toEqual({ sessions: 1, grants: 2 });
  await grant.release();
  await both.release();
  expect(statsOf(locks)).toEqual({ sessions: 1, grants: 0 });
  await locks.close();
  expect(statsOf(locks)).toEqual({ sessions: 0, grants: 0 });
});

test('a renewal counts as late if less than a third of the TTL was left', async () => {
  const clock = new ManualClock();
  const advance = (ms: number) => advanceManualClock(clock)(ms, turn, () => true);
  await using inner = openMemoryBackend({ clock });
  const faulty = faultyBackend(inner, { clock });
  await using client = await connect(faulty, { clock, ttl: '30s', observer: metrics.observer });
  const grant = await client.acquire('x');
  await advance(10_000);
  expect(await value('holdfast_renew_late_total')).toBe(0);
  const outage = faulty.inject(onMethod('renew', failWith('unavailable')));
  await advance(20_000);
  outage.uninstall();
  await advance(8_000);
  expect([grant.held, await value('holdfast_renew_late_total')]).toEqual([true, 1]);
});
