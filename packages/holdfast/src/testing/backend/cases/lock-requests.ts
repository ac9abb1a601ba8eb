/** Conformance cases for lock queues, lock modes, and operations on lock requests. */

import assert from 'node:assert/strict';
import { systemClock } from '../../../base/node/system.ts';
import { type Cases, IDENTITY, tokensOf, write } from '../test-store.ts';

const SHARED = { mode: 'shared' } as const;
const TRY = { wait: false };
const permits = (count: number) => ({ mode: { permits: count } });

export const LOCK_REQUESTS: Cases = {
  async 'exclusive requests are granted one at a time, in token order'(store) {
    const first = await store.request(store.a);
    const lockRequests = [
      first,
      await store.request(store.a),
      await first.session.request(store.a),
    ];
    let last = 0;
    for (const [at, lockRequest] of lockRequests.entries()) {
      assert(Number.isSafeInteger(lockRequest.token) && lockRequest.token > last);
      last = lockRequest.token;
      await store.held(lockRequest);
      await store.expectQueue(store.a, [lockRequest], lockRequests.slice(at + 1));
      await store.release(lockRequest);
    }
    assert((await store.request(store.a)).token > last);
  },

  async "removing a waiter doesn't let another request overtake the holder"(store) {
    const [holder, second, third] = [
      await store.request(store.a),
      await store.request(store.a),
      await store.request(store.a),
    ];
    await store.release(second);
    await store.expectQueue(store.a, [holder], [third]);
    await store.release(holder);
    await store.held(third);
  },

  async "releasing an unknown ID succeeds and doesn't affect other sessions"(store) {
    const holder = await store.request(store.a);
    await store.release({ ...holder, session: await store.session() });
    await store.release({ ...holder, id: 99 });
    await store.expectQueue(store.a, [holder]);
  },

  async "shared requests are granted together, but don't overtake an exclusive request"(store) {
    const readers = [
      await store.request(store.a, SHARED),
      await store.request(store.a, { ...SHARED, ...TRY }),
    ];
    const writer = await store.request(store.a);
    await writer.session.expect(writer.session.requesting(store.a, { ...SHARED, ...TRY }), 'busy');
    const later = [await store.request(store.a, SHARED), await store.request(store.a, SHARED)];
    await store.expectQueue(store.a, readers, [writer, ...later]);
    await store.release(writer);
    for (const reader of later) await store.held(reader);
    await store.expectQueue(store.a, [...readers, ...later]);
  },

  async 'permits have distinct slots, and a waiter gets the slot that is freed'(store) {
    const [first, second, third] = [
      await store.request(store.a, permits(2)),
      await store.request(store.a, permits(2)),
      await store.request(store.a, permits(2)),
    ];
    assert.deepEqual([await store.held(first), await store.held(second)].sort(), [0, 1]);
    await store.expectQueue(store.a, [first, second], [third]);
    await store.release(first);
    assert.equal(await store.held(third), await store.held(first));
  },

  async "each request uses its own permit limit and doesn't overtake earlier requests"(store) {
    const holders = [
      await store.request(store.a, permits(1)),
      await store.request(store.a, permits(2)),
    ];
    const [narrow, wide] = [
      await store.request(store.a, permits(1)),
      await store.request(store.a, permits(9)),
    ];
    assert.equal(await store.held(holders[1]!), 1);
    await store.expectQueue(store.a, holders, [narrow, wide]);
    for (const holder of holders) await store.release(holder);
    assert.equal(await store.held(narrow), 0);
    assert((await store.held(wide))! > 0);
  },

  async 'requests with different modes exclude each other'(store) {
    const modes = ['exclusive', 'shared', { permits: 5 }] as const;
    const rival = await store.session();
    for (const mode of modes) {
      const holder = await store.request(store.a, { mode, ...TRY });
      for (const other of modes)
        if (other !== mode)
          await rival.expect(rival.requesting(store.a, { mode: other, ...TRY }), 'busy');
      await store.release(holder);
    }
  },

  async 'a request for several names has one token, and each name is granted separately'(store) {
    const single = await store.request(store.b);
    const both = await store.request([store.b, store.a]);
    assert(both.token > single.token);
    await store.held(both, store.a);
    await store.expectQueue(store.a, [both]);
    await store.expectQueue(store.b, [single], [both]);
    await store.release(single);
    await store.held(both, store.b);
    await store.release(both);
    for (const name of [store.a, store.b]) await store.expectQueue(name, []);
  },

  async "a request with wait: false either gets all its names or isn't queued at all"(store) {
    const holder = await store.request(store.b);
    const session = await store.session();
    await session.expect(session.requesting([store.a, store.b], TRY), 'busy');
    await store.expectQueue(store.a, []);
    await store.expectQueue(store.b, [holder]);
    const { notices } = await session.expect(
      session.requesting([store.a, store.c], TRY),
      'requested',
    );
    assert.deepEqual(notices.map(({ name }) => name).sort(), [store.a, store.c]);
  },

  async 'names with a common prefix are independent, and records are separate from locks'(store) {
    const session = await store.session();
    await session.put(store.a, 'record');
    await session.put(store.name('a/note'), 'record');
    for (const name of ['a/1f', 'a', 'a/1f/2', 'ab', 'A'])
      await store.expectQueue(store.name(name), [await session.request(store.name(name), TRY)]);
    const { items } = await store.other.records({ prefix: store.name(''), limit: 100 });
    assert.deepEqual(
      items.map(({ key }) => key),
      [store.a, store.name('a/note')],
    );
  },

  async 'only a holder can proclaim, and it keeps its token'(store) {
    const [leader, candidate] = [
      await store.request(store.a, { value: 'one' }),
      await store.request(store.a, { value: 'two' }),
    ];
    await leader.session.expect({ type: 'proclaim', id: leader.id, value: '' }, 'done');
    await candidate.session.expect({ type: 'proclaim', id: candidate.id, value: 'x' }, 'not-held');
    const { holders, waiters } = await store.queue(store.a);
    assert.deepEqual(
      [holders[0]?.token, holders[0]?.value, waiters[0]?.value],
      [leader.token, '', 'two'],
    );
    await candidate.session.expect({ type: 'break', hold: leader.hold, note: '' }, 'done');
    await leader.session.expect({ type: 'proclaim', id: leader.id, value: 'x' }, 'not-held');
    await store.expectQueue(store.a, [candidate]);
  },

  async 'a moved request keeps its token and slot, and belongs only to its new session'(store) {
    const first = await store.request(store.a, permits(1));
    await store.held(first);
    const moved = await (await store.session()).move(first);
    const waiter = await store.request(store.a);
    await store.ended(first);
    await store.release(first);
    await first.session.end();
    await store.expectQueue(store.a, [moved], [waiter]);
    const { generation, session, slot } = (await store.queue(store.a)).holders[0]!;
    assert.deepEqual([generation, session, slot], [1, moved.session.id, 0]);
    await moved.session.end();
    await store.held(waiter);
  },

  async 'rejects a hold from a waiter, a former holder, or a different generation'(store) {
    const former = await store.request(store.a);
    await store.release(former);
    const first = await former.session.request(store.a);
    const moved = await (await store.session()).move(first);
    const waiter = await store.request(store.a);
    const session = await store.session();
    for (const hold of [
      former.hold,
      first.hold,
      waiter.hold,
      { ...moved.hold, generation: 2 },
      { ...moved.hold, name: store.b },
    ]) {
      await session.expect(write({ holds: [moved.hold, hold] }), 'not-held');
      await session.expect({ type: 'move', id: session.nextId(), hold }, 'not-held');
      await session.expect({ type: 'break', hold, note: '' }, 'not-held');
    }
    await session.expect(write({ holds: [moved.hold] }), 'written');
  },

  async 'a break removes the holder from one queue and sends it the note'(store) {
    const holder = await store.request([store.a, store.b]);
    const next = await store.request(store.a);
    await next.session.expect({ type: 'break', hold: holder.hold, note: 'stuck' }, 'done');
    assert.equal(await store.ended(holder), 'stuck');
    await store.held(next);
    await store.expectQueue(store.b, [holder]);
    await store.release(holder);
    await store.expectQueue(store.a, [next]);
    await store.expectQueue(store.b, []);
  },

  async 'a new notice stream reports changes from before it was opened'(store) {
    const holder = await store.request(store.a);
    const session = await store.session();
    await session.apply(session.requesting(store.a));
    const { token } = await session.expect(session.requesting(store.b), 'requested');
    await store.release(holder);
    await holder.session.expect(
      { type: 'break', hold: { name: store.b, token, generation: 0 }, note: '' },
      'done',
    );
    await session.waitForNotice({ id: 1, name: store.a, state: 'held' });
    await session.waitForNotice({ id: 2, name: store.b, state: 'ended' });
    const again = store.follow((signal) => session.backend.notices(session.id, signal));
    await store.until(
      () => new Set(again.items.flat().map(({ id }) => id)).size === 2,
      'both notices again',
    );
  },

  async 'a queue reports its holder, when the lock was acquired, and the remaining TTL'(store) {
    const { session } = await store.request(store.a, SHARED);
    await store.request(store.a, permits(3));
    const { holders, waiters } = await store.queue(store.a);
    const { holder, host, pid, sinceMs = 0, heldSinceMs = 0, ttlLeftMs = 0 } = holders[0]!;
    assert.deepEqual({ holder, host, pid }, IDENTITY);
    assert.deepEqual(
      [holders[0]?.session, holders[0]?.mode, waiters[0]?.mode],
      [session.id, 'shared', { permits: 3 }],
    );
    const wallMs = (store.fixture.clock ?? systemClock).wall();
    assert(Math.abs(sinceMs - wallMs) < 60_000 && heldSinceMs >= sinceMs);
    assert(ttlLeftMs > session.opened.ttlMs / 2 && ttlLeftMs <= session.opened.ttlMs);
    assert.equal(waiters[0]?.heldSinceMs, undefined);
  },

  async 'followHolders yields the current holders, and then each change that persists'(store) {
    const first = await store.request(store.a, { value: 'one' });
    const second = await store.request(store.a);
    const { items } = store.follow((signal) => store.other.followHolders(store.a, signal));
    await store.until(() => items.length > 0, 'the first state');
    assert.deepEqual(tokensOf(items[0]!), [first.token]);
    await first.session.apply({ type: 'proclaim', id: first.id, value: 'two' });
    await store.until(() => items.at(-1)![0]?.value === 'two', 'the value');
    await store.release(first);
    await store.until(() => items.at(-1)![0]?.token === second.token, 'the successor');
    await first.session.move(second);
    await store.until(() => items.at(-1)![0]?.generation === 1, 'the move');
    await first.session.end();
    await store.until(() => items.at(-1)!.length === 0, 'the holder to be removed');
    await second.session.request(store.a);
    await store.until(() => items.at(-1)!.length === 1, 'a new holder');
  },

  async 'followHolders yields an update when the first waiter arrives'(store) {
    await store.request(store.a);
    const { items } = store.follow((signal) => store.other.followHolders(store.a, signal));
    await store.until(() => items.length > 0, 'the first state');
    const seen = items.length;
    await store.request(store.a);
    await store.until(() => items.length > seen, 'the waiter');
  },
};
