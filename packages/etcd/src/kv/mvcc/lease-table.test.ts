import fc from 'fast-check';
import { expect, test } from 'vitest';
import { collidingIds, measureCpuMs } from '../../../../../test/support/collisions.ts';
import { LeaseTable } from './lease-table.ts';
import { tryInOneStep } from './steps.ts';

test('a lease is due at its deadline and not a moment before', () => {
  const leases = new LeaseTable();
  leases.add(1n, 500, 500, 0, true);
  expect(leases.due(499, 10).ended).toEqual([]);
  expect(leases.due(500, 10).ended.map((lease) => lease.id)).toEqual([1n]);
  expect(leases.has(1n)).toBe(false);
});

test('a renewed lease lives on from the renewal', () => {
  const leases = new LeaseTable();
  const lease = leases.add(1n, 500, 500, 0, true);
  leases.renew(lease, 400);
  expect(leases.due(899, 10).ended).toEqual([]);
  expect(leases.due(900, 10).ended).toEqual([lease]);
});

test('without renewals, the remaining time is stored each time half of it has passed', () => {
  const leases = new LeaseTable();
  const lease = leases.add(1n, 16_000, 16_000, 0, false);
  const stored: number[] = [];
  for (let now = 0; now < 16_000; now += 100) {
    for (const { storedMs } of leases.due(now, 10).toStore) stored.push(storedMs);
  }
  expect(stored).toEqual([8_000, 4_000, 2_000, 1_000]);
  expect(lease.mustStoreRenewal).toBe(true);
});

test('a restored lease that is renewed is stored no more often than others', () => {
  const leases = new LeaseTable();
  const lease = leases.add(1n, 9_000, 9_000, 0, true);
  for (let now = 100; now < 90_000; now += 100) {
    if (now % 3_000 === 100) leases.renew(lease, now);
    expect(leases.due(now, 10)).toEqual({ ended: [], toStore: [] });
  }
});

test('the remaining time is not stored while a renewal is being stored', () => {
  const leases = new LeaseTable();
  const lease = leases.add(1n, 16_000, 16_000, 0, false);
  expect(leases.due(8_000, 10).toStore).toEqual([lease]);
  lease.renewing = 1;
  expect(leases.due(12_000, 10)).toEqual({ ended: [], toStore: [] });
  expect(lease.storedMs).toBe(8_000);
});

test('leases renewed in time are never stored again', () => {
  const leases = new LeaseTable();
  const lease = leases.add(1n, 9_000, 9_000, 0, false);
  for (let now = 0; now < 90_000; now += 100) {
    if (now % 3_000 === 0) leases.renew(lease, now);
    expect(leases.due(now, 10)).toEqual({ ended: [], toStore: [] });
  }
});

test('leases end in order of their deadlines, a limited number at a time', () => {
  fc.assert(
    fc.property(fc.array(fc.integer({ min: 1, max: 900 }), { maxLength: 60 }), (ttls) => {
      const leases = new LeaseTable();
      for (const [index, ttl] of ttls.entries()) leases.add(BigInt(index + 1), ttl, ttl, 0, true);
      const ended: number[] = [];
      for (;;) {
        const due = leases.due(1_000, 7).ended;
        expect(due.length).toBeLessThanOrEqual(7);
        if (due.length === 0) break;
        ended.push(...due.map((lease) => lease.ttlMs));
      }
      expect(ended).toEqual([...ttls].sort((a, b) => a - b));
    }),
  );
});

test('a lease is listed when its grant is durable', () => {
  const leases = new LeaseTable();
  const lease = leases.add(1n, 500, 500, 0, false);
  expect(tryInOneStep(leases.ids())).toMatchObject({ value: [] });
  lease.durable = true;
  expect(tryInOneStep(leases.ids())).toMatchObject({ value: [1n] });
});

test('many leases are sorted in steps', () => {
  const leases = new LeaseTable();
  for (let id = 1; id <= 5_000; id++) leases.add(BigInt(id), 500, 5_000 - id, 0, true);
  const steps = leases.ids();
  let count = 1;
  let step = steps.next();
  for (; !step.done; step = steps.next()) count++;
  expect(count).toBeGreaterThan(4);
  expect([step.value[0], step.value.at(-1)]).toEqual([5_000n, 1n]);
});

test('ids that a client has chosen for their hash take no longer than others', () => {
  const fillMs = (ids: readonly bigint[]): number =>
    measureCpuMs(() => {
      const leases = new LeaseTable();
      for (const id of ids) leases.add(id, 500, 500, 0, true);
    });
  const ids = collidingIds(20_000);
  const usualMs = fillMs(ids.map((id) => id / 3n));
  expect(fillMs(ids)).toBeLessThan(10 * usualMs + 100);
});

test('a lease still expires after many others were removed before their deadlines', () => {
  const leases = new LeaseTable();
  const kept = leases.add(1n, 500, 500, 0, true);
  for (let id = 2n; id < 10_000n; id++) {
    leases.add(id, 500, 500, 0, true);
    leases.remove(id);
  }
  expect(leases.due(500, 10).ended).toEqual([kept]);
});
