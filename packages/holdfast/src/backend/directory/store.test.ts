/** Tests what a directory preserves between owners, and how much it uses the disk. */
import { cpSync, lstatSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { describe, expect, test, vi } from 'vitest';
import {
  lockRequest,
  member,
  put,
  SESSION,
  temporaryDirectory,
  versions,
} from '#support/directory.ts';
import { ManualClock } from '../../base/clock.ts';
import { connect } from '../../client/client.ts';
import { HoldfastError } from '../../model/errors.ts';
import { Journal } from '../../storage/file/journal/journal.ts';
import { ownerOf } from '../../storage/file/owner.ts';
import type { SessionRequest } from '../contract.ts';
import { Mailbox } from '../mailbox.ts';
import { restore, verifyStore } from './maintenance.ts';
import { parseOptions } from './options.ts';
import { becomeOwner } from './owner.ts';

describe('a session with a TTL of 10 s', () => {
  const WALL_MS = 1_750_000_000_000;

  /**
   * Returns a function that reopens the store at a later time and reports whether the session still
   * has its lock.
   */
  async function hold(life: SessionRequest['life']) {
    const path = temporaryDirectory();
    const at = (wallS: number, uptimeS: number) =>
      member(path, {
        clock: new ManualClock({ nowMs: uptimeS * 1_000, wallMs: WALL_MS + wallS * 1_000 }),
      });
    await using first = await at(0, 100);
    const { id: session } = await first.open({ ...SESSION, ttlMs: 10_000, life });
    await first.apply({ session, number: 1, operations: [lockRequest('a')] });
    return async (wallS: number, { uptimeS = 100 + wallS, renews = false } = {}) => {
      await using backend = await at(wallS, uptimeS);
      if (renews) await backend.renew(session);
      return (await backend.queues({ exactly: ['a'] })).items.length === 1;
    };
  }

  test("gets a full TTL when the store is first reopened, but not each time it's reopened", async () => {
    const isHeld = await hold('process');
    for (const seconds of [50, 54, 59]) expect(await isHeld(seconds)).toBe(true);
    expect(await isHeld(60)).toBe(false);
  });

  test("restarts its countdown when it's renewed", async () => {
    const isHeld = await hold('process');
    await isHeld(1);
    await isHeld(9, { renews: true });
    expect(await isHeld(18)).toBe(true);
  });

  test('that outlives its process expires once both the wall clock and the uptime say that its TTL has passed', async () => {
    const isHeld = await hold('ttl');
    await isHeld(9, { renews: true });
    expect(await isHeld(18)).toBe(true);
    expect(await isHeld(900, { uptimeS: 118 })).toBe(true);
    expect(await isHeld(18, { uptimeS: 900 })).toBe(true);
    // The machine has restarted.
    expect(await isHeld(900, { uptimeS: 1 })).toBe(false);
  });

  test('expires after the machine restarts, even if no process keeps the store open for long', async () => {
    const isHeld = await hold('process');
    expect(await isHeld(1)).toBe(true);
    for (const uptimeS of [0, 2, 4, 6, 8])
      expect(await isHeld(1 + uptimeS, { uptimeS })).toBe(true);
    expect(await isHeld(11, { uptimeS: 10 })).toBe(false);
  });

  test('expires even if the clock was set back', async () => {
    const isHeld = await hold('ttl');
    expect(await isHeld(-1_000, { uptimeS: 101 })).toBe(true);
    expect(await isHeld(-990, { uptimeS: 111 })).toBe(false);
  });
});

test("reads, notifications, renewals, and duplicate batches don't write to the disk", async () => {
  const backend = await member(temporaryDirectory());
  const { id: session } = await backend.open(SESSION);
  const batch = { session, number: 1, operations: [lockRequest('a')] };
  using writes = vi.spyOn(Journal.prototype, 'write');
  await backend.apply(batch);
  await Promise.all([
    backend.apply(batch),
    backend.renew(session),
    backend.status(),
    versions(backend),
  ]);
  for await (const _ of backend.notices(session, new AbortController().signal)) break;
  expect(writes).toHaveBeenCalledTimes(1);
});

test.each(['renew', 'status'] as const)('a replaced owner stops serving %s', async (method) => {
  const path = temporaryDirectory();
  const former = await becomeOwner(path, parseOptions({}));
  const { id } = await former.call('open', SESSION);
  const next = await becomeOwner(path, parseOptions({}), ownerOf(path)!.socket);
  await expect(former.call(method, id)).rejects.toMatchObject({ code: 'unavailable' });
  await next.call(method, id);
  await Promise.all([former.close(), next.close()]);
});

test("a failed change stream doesn't stop the store", async () => {
  const path = temporaryDirectory();
  const backend = await member(path);
  const updates = backend.followRecords('', new AbortController().signal)[Symbol.asyncIterator]();
  await updates.next();
  using add = vi.spyOn(Mailbox.prototype, 'add');
  await put(backend, 'a');
  (add.mock.contexts[0] as Mailbox<string>).fail(
    new HoldfastError('resource-exhausted', 'too far behind'),
  );
  await expect(updates.next()).rejects.toMatchObject({ code: 'resource-exhausted' });
  await put(backend, 'b');
  expect(ownerOf(path)?.term).toBe(1);
});

test('a full store rejects puts but allows deletes', async () => {
  const backend = await member(temporaryDirectory(), { quotaBytes: 100_000 });
  await put(backend, 'large', 'x'.repeat(100_000));
  expect(await put(backend, 'a')).toMatchObject({ type: 'rejected', code: 'no-space' });
  const sessions = await Promise.all(Array.from({ length: 128 }, () => backend.open(SESSION)));
  await expect(backend.open(SESSION)).rejects.toMatchObject({ code: 'no-space' });
  await backend.end(sessions[0]!.id);
  await put(backend, 'large', null);
  expect(await put(backend, 'a')).toMatchObject({ type: 'written' });
});

test('short-lived clients that each take one lock keep the store under 2 MB', async () => {
  const path = temporaryDirectory();
  for (let job = 0; job < 20; job++) {
    const locks = await connect(path);
    await locks.withLock(`job/${job}`, () => {});
    await locks.close();
    const sizes = readdirSync(path).map((name) => lstatSync(join(path, name)).size);
    expect(sizes.reduce((sum, size) => sum + size)).toBeLessThan(2e6);
  }
  expect(await verifyStore(path)).toMatchObject({ records: 2 });
});

test.each(['restore', 'copy'])(
  'after a %s, an existing lock stays held for a full TTL',
  async (how) => {
    const [path, target] = [temporaryDirectory(), temporaryDirectory()];
    const clock = new ManualClock();
    const backend = await member(path, { clock });
    const { id: session, backendId, epoch } = await backend.open({ ...SESSION, life: 'ttl' });
    await backend.apply({ session, number: 1, operations: [lockRequest('held')] });
    const before = await connect(backend);
    const terms = { owner: 'ann', ttl: '5m' };
    await before.ownedLocks.acquire('owned', terms);
    await before.close();
    const backup = await buffer(backend.backup());
    await backend.close();
    clock.advance(50_000);
    if (how === 'restore') await restore([backup], target, { clock });
    else cpSync(path, target, { recursive: true, verbatimSymlinks: true });

    await using control = await connect(await member(path, { clock }));
    await control.ownedLocks.renew('owned', terms);
    await using after = await connect(await member(target, { clock }));
    await expect(after.ownedLocks.renew('owned', terms)).rejects.toMatchObject({
      code: 'lock-lost',
    });
    await expect(after.backend.renew(session)).rejects.toMatchObject({ code: 'session-lost' });
    expect(await after.tryAcquire('owned')).toBeUndefined();
    const page = await after.backend.queues({ exactly: ['held'] });
    expect(page.items[0]?.holders[0]?.ttlLeftMs).toBe(SESSION.ttlMs);
    expect(page.epoch).not.toBe(epoch);
    expect(await after.backend.status()).toMatchObject({ backendId });
  },
);

test('tokens keep increasing after a restore, even if they were ahead of the clock', async () => {
  const path = temporaryDirectory();
  const backend = await member(path);
  const backup = await buffer(backend.backup());
  await backend.beginEpoch({ after: (await backend.status()).epoch, above: 2 ** 47 });
  await backend.close();
  await restore([backup], path);
  expect((await (await member(path)).status()).lastToken).toBeGreaterThan(2 ** 47);
});

test('a lock that was handed to a waiter is still held after a restart', async () => {
  const path = temporaryDirectory();
  const first = await member(path);
  const sessions = [await first.open(SESSION), await first.open(SESSION)];
  for (const { id } of sessions)
    await first.apply({ session: id, number: 1, operations: [lockRequest('a')] });
  const [waiter] = (await first.queues({ exactly: ['a'] })).items[0]!.waiters;
  await first.end(sessions[0]!.id);
  await first.close();
  expect((await (await member(path)).queues({ exactly: ['a'] })).items).toMatchObject([
    { holders: [{ token: waiter!.token }], waiters: [] },
  ]);
});
