/**
 * Conformance cases for the largest requests that every backend must accept, and for a full store.
 */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { LIMITS } from '../../../backend/contract.ts';
import { type Cases, put, type TestStore, typesOf, write } from '../test-store.ts';
import { replay } from './records.ts';

/** The names are random so that a database can't compress them in its index. */
function longestNames(store: TestStore, count: number): string[] {
  return Array.from({ length: count }, () =>
    store.name(randomBytes(LIMITS.keyBytes).toString('base64url')).slice(0, LIMITS.keyBytes),
  );
}

export const LARGEST: Cases = {
  async 'accepts a lock request with the maximum number and length of names'(store) {
    const names = longestNames(store, LIMITS.names);
    const holder = await store.request(names, { wait: false });
    const next = await store.request(names);
    await store.release(holder);
    for (const name of names) await store.held(next, name);
  },

  async 'accepts writes and queries with the maximum number and length of keys'(store) {
    const keys = longestNames(store, LIMITS.items);
    const session = await store.session();
    const { items: updates } = store.follow((signal) =>
      store.other.followRecords(store.name(''), signal),
    );
    await store.until(() => updates.length > 0, 'the first update');
    const { version } = await session.expect(
      write({ changes: keys.map((key) => ({ key, value: '' })) }),
      'written',
    );
    await session.expect(write({ expect: keys.map((key) => ({ key, version })) }), 'written');
    assert.equal((await store.other.records({ exactly: keys })).items.length, keys.length);
    await store.until(() => replay(updates).size === keys.length, 'the write');
  },

  async 'accepts the maximum number of holds per write and queues per query'(store) {
    const names = longestNames(store, LIMITS.items);
    const session = await store.session();
    await session.apply(...names.map((name) => session.requesting(name)));
    const { items } = await store.other.queues({ exactly: names });
    assert.equal(items.length, names.length);
    const holds = items
      .slice(LIMITS.items / 2)
      .map(({ name, holders }) => ({ name, token: holders[0]!.token, generation: 0 }));
    await session.expect(write({ holds }), 'written');
  },

  async 'accepts a batch with the maximum number of operations'(store) {
    const session = await store.session();
    const names = longestNames(store, LIMITS.operations);
    const lockRequests = names.map((name) => session.requesting(name, { wait: false }));
    const releases = lockRequests.map(({ id }) => ({ type: 'release', id }) as const);
    const writes = names.map((key) => put(key, '', { expect: [{ key, version: 0 }] }));
    for (const [type, operations] of Object.entries({
      requested: lockRequests,
      done: releases,
      written: writes,
    })) {
      assert.deepEqual(new Set(typesOf(await session.apply(...operations))), new Set([type]));
    }
  },

  async 'accepts a maximum-size batch, even if JSON escaping makes it six times as long'(store) {
    const session = await store.session();
    const value = '\u0001'.repeat(LIMITS.batchBytes - store.a.length);
    await session.put(store.a, value);
    assert((await store.record(store.a))?.value === value);
    await session.request(store.b, { value });
    assert((await store.queue(store.b)).holders[0]?.value === value);
  },
};

function fill({ fixture }: TestStore): unknown {
  assert(
    fixture.fill,
    'The fixture has no `fill` method. Add one, or skip the cases that start with "a full store".',
  );
  return fixture.fill();
}

export const FULL_STORE: Cases = {
  async 'rejects operations that need space, but allows renewals, releases, and deletes'(store) {
    const holder = await store.request(store.a);
    const next = await store.request(store.a);
    const { session } = holder;
    const expect = [{ key: store.b, version: await session.put(store.b, '') }];
    await fill(store);
    const results = await session.apply(
      put(store.c, ''),
      { type: 'release', id: holder.id },
      session.requesting(store.c),
      put(store.b, null, { expect }),
    );
    assert.deepEqual(
      results.map((result) => (result.type === 'rejected' ? result.code : result.type)),
      ['no-space', 'done', 'no-space', 'written'],
    );
    await session.renew();
    await store.held(next);
    assert.deepEqual((await store.other.records({ exactly: [store.b, store.c] })).items, []);
  },

  async 'a new session can break a lock and delete a record'(store) {
    const holder = await store.request(store.a);
    const expect = [{ key: store.b, version: await holder.session.put(store.b, '') }];
    await fill(store);
    const session = await store.session();
    await session.expect({ type: 'break', hold: holder.hold, note: 'make room' }, 'done');
    await session.expect(put(store.b, null, { expect }), 'written');
    await store.ended(holder);
  },
};
