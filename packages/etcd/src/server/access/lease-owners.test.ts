import { afterEach, beforeEach, expect, test } from 'vitest';
import { eventually } from '../../../../../test/support/waiting.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { HoldfastError } from '../../../../holdfast/src/model/errors.ts';
import type { EmbeddedKv } from '../../kv/embedded.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import type { LeaseId } from '../../kv/model/transaction.ts';
import { LeaseOwners } from './lease-owners.ts';

let kv: EmbeddedKv;
let owners: LeaseOwners;

beforeEach(async () => {
  kv = await openMemoryKv({ clock: new ManualClock() });
  owners = new LeaseOwners(kv);
});

afterEach(() => kv.close());

async function grantTo(user: string): Promise<LeaseId> {
  const { id } = await kv.grantLease({ ttlMs: 60_000 });
  await owners.add(id, user, {});
  return id;
}

test('a lease whose owner cannot be recorded is revoked', async () => {
  const error = new HoldfastError('permission-denied', 'the user was deleted');
  kv.txn = () => Promise.reject(error);
  await expect(grantTo('ann')).rejects.toBe(error);
  await eventually(async () => (await kv.operator.leases()).length === 0, 'the revocation');
});

test('all leases of a user are revoked, also beyond the first page, and no others', async () => {
  const other = await grantTo('anne');
  await Promise.all(Array.from({ length: 300 }, () => grantTo('ann')));
  await owners.revokeAll('ann');
  expect(await kv.operator.leases()).toEqual([other]);
});

test('revoking the leases of a user fails unless each lease has ended', async () => {
  await grantTo('ann');
  kv.revokeLease = () => Promise.reject(new HoldfastError('unavailable', 'no leader'));
  await expect(owners.revokeAll('ann')).rejects.toMatchObject({ code: 'unavailable' });
  kv.revokeLease = () => Promise.reject(new HoldfastError('lease-not-found', 'expired'));
  await expect(owners.revokeAll('ann')).resolves.toBeUndefined();
});
