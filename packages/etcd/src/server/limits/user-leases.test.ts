import { afterEach, beforeEach, expect, test } from 'vitest';
import type { EmbeddedKv } from '../../kv/embedded.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import type { LeaseGrant } from '../../kv/model/lease.ts';
import { UserLeases } from './user-leases.ts';

const LEASES_MAX = 10;

let kv: EmbeddedKv;
let leases: UserLeases;

beforeEach(async () => {
  kv = await openMemoryKv();
  leases = new UserLeases(kv, LEASES_MAX);
});

afterEach(() => kv.close());

function grant(user: string, id = 0n): Promise<LeaseGrant> {
  return leases.add(user, () => kv.grantLease({ id, ttlMs: 60_000 }));
}

test("a user with too many leases can't get more until some are gone", async () => {
  const granted: LeaseGrant[] = [];
  const grantAll = async (): Promise<void> => {
    while (granted.length <= 2 * LEASES_MAX) granted.push(await grant('eve'));
  };
  await expect(grantAll()).rejects.toMatchObject({ code: 'resource-exhausted' });
  expect(granted.length).toBeGreaterThanOrEqual(LEASES_MAX);
  await grant('ann');
  for (const { id } of granted) await kv.revokeLease(id);
  await grant('eve');
});

test("leases that are gone don't count, even if their IDs are reused", async () => {
  for (let i = 0; i < 10 * LEASES_MAX; i++) {
    const { id } = await grant('ann', i % 2 === 0 ? 7n : 0n);
    await kv.revokeLease(id);
  }
});
