/** Conformance cases for sessions and their numbered batches. */

import assert from 'node:assert/strict';
import { systemClock } from '../../../base/node/system.ts';
import { HoldfastError } from '../../../model/errors.ts';
import {
  type Cases,
  expectLost,
  IDENTITY,
  put,
  typesOf,
  withoutNotices,
  write,
} from '../test-store.ts';

export const SESSIONS: Cases = {
  async "a session has a unique ID, at least the requested TTL, and the backend's ID and epoch"(
    store,
  ) {
    const first = await store.session(60_001);
    await first.end();
    const sessions = [first, await store.session(60_001), await store.session(60_001)];
    const { backendId, epoch } = await store.backend.status();
    assert.equal(new Set(sessions.map(({ id }) => id)).size, 3);
    for (const { opened } of sessions) {
      assert(opened.id.length <= 64 && opened.ttlMs >= 60_001);
      assert.deepEqual([opened.backendId, opened.epoch], [backendId, epoch]);
    }
  },

  async 'a session can have a TTL of one year'(store) {
    const yearMs = 365 * 86_400_000;
    await (await store.session(yearMs)).request(store.a);
    assert((await store.queue(store.a)).holders[0]!.ttlLeftMs! > 0.99 * yearMs);
  },

  async 'any process can end a session, even twice, removing its lock requests and ephemeral records'(
    store,
  ) {
    const { session } = await store.request(store.a);
    await session.request(store.a);
    await session.put(store.b, 'ephemeral', true);
    await session.put(store.c, 'lasting');
    const next = await store.request(store.a);
    await store.other.end(session.id);
    await store.other.end(session.id);
    await store.expectQueue(store.a, [next]);
    await store.held(next);
    assert.equal(await store.record(store.b), undefined);
    assert.equal((await store.record(store.c))?.value, 'lasting');
  },

  async "an ended session can't renew, write, or receive notices"(store) {
    const session = await store.session();
    await store.other.end(session.id);
    await expectLost(session.apply(put(store.a, 'late')));
    await expectLost(session.renew());
    await store.until(() => HoldfastError.is(session.listen().error, 'session-lost'), 'the error');
    assert.equal(await store.record(store.a), undefined);
  },

  async 'renewals from any process keep a session alive beyond its TTL'(store) {
    const session = await store.session(store.fixture.ttlMs);
    const holder = await session.request(store.a);
    const waiter = await store.request(store.a);
    for (let renewals = 0; renewals < 5; renewals++) {
      await store.other.renew(session.id);
      await store.advance(session.opened.ttlMs / 3);
    }
    await store.expectQueue(store.a, [holder], [waiter]);
  },

  async "a waiter gets the lock once the holder's TTL expires, and no earlier"(store) {
    const clock = store.fixture.clock ?? systemClock;
    const session = await store.session(store.fixture.ttlMs);
    await session.request(store.a);
    const waiter = await store.request(store.a);
    const sentAtMs = clock.now();
    await session.renew();
    for (let step = 0; step < 21 && waiter.session.notices.length === 0; step++)
      await store.advance(session.opened.ttlMs / 20);
    await store.held(waiter);
    assert(clock.now() - sentAtMs >= session.opened.ttlMs * 0.99);
    await expectLost(session.renew());
  },

  async 'an expired session is cleaned up, even if nobody is waiting for its locks'(store) {
    const session = await store.session(store.fixture.ttlMs);
    const { hold } = await session.request(store.a);
    await session.put(store.b, '', true);
    await store.advance(session.opened.ttlMs + 1);
    await store.until(async () => !(await store.record(store.b)), 'the record to be deleted');
    await store.expectQueue(store.a, []);
    const next = await store.session();
    await next.expect(write({ holds: [hold] }), 'not-held');
    await next.expect(write({ expect: [{ key: store.b, version: 0 }] }), 'written');
    await next.request(store.a, { wait: false });
    await expectLost(session.renew());
  },

  async "an expired waiter doesn't block the next waiter"(store) {
    const holder = await store.request(store.a);
    const session = await store.session(store.fixture.ttlMs);
    await session.request(store.a);
    const next = await store.request(store.a);
    await store.advance(session.opened.ttlMs + 1);
    assert.deepEqual(next.session.notices, []);
    await store.release(holder);
    await store.held(next);
  },

  async 'streams report an expiration even if no other request detects it'(store) {
    const session = await store.session(store.fixture.ttlMs);
    const writer = await store.session(store.fixture.ttlMs);
    await Promise.all([session.request(store.a), writer.put(store.b, '', true)]);
    const holders = store.follow((signal) => store.other.followHolders(store.a, signal)).items;
    const updates = store.follow((signal) => store.backend.followRecords(store.b, signal)).items;
    await store.until(() => holders.length > 0 && updates.length > 0, 'the first states');
    await store.advance(session.opened.ttlMs + 1);
    await store.until(() => holders.at(-1)!.length === 0, 'the holder to expire');
    await store.until(
      () =>
        updates.some(({ isWhole, records, deleted }) =>
          isWhole ? records.length === 0 : deleted.includes(store.b),
        ),
      'the record to be deleted',
    );
  },
};

export const BATCHES: Cases = {
  async 'each operation sees the earlier operations in its batch and fails independently'(store) {
    const session = await store.session();
    const attempt = () => session.requesting(store.a, { wait: false });
    const create = (value: string) =>
      put(store.b, value, { expect: [{ key: store.b, version: 0 }] });
    const first = attempt();
    const results = await session.apply(
      first,
      attempt(),
      { type: 'release', id: first.id },
      attempt(),
      create('1'),
      create('2'),
      put(store.b, null),
      create('3'),
    );
    assert.equal(
      typesOf(results).join(' '),
      'requested busy done requested written conflict written written',
    );
    assert.equal((await store.record(store.b))?.value, '3');
  },

  async 'retrying the last batch returns the same results, even if the store has changed'(store) {
    const rival = await store.request(store.a);
    const session = await store.session();
    const batch = session.batch(
      session.requesting(store.a, { wait: false }),
      session.requesting(store.b),
      put(store.c, 'first'),
      put(store.c, 'rejected', { expect: [{ key: store.c, version: 0 }] }),
    );
    const results = await session.send(batch);
    assert.deepEqual(typesOf(results), ['busy', 'requested', 'written', 'conflict']);
    const { token } = (await store.queue(store.b)).holders[0]!;
    await store.release(rival);
    await rival.session.put(store.c, null);
    await rival.session.expect(
      { type: 'break', hold: { name: store.b, token, generation: 0 }, note: '' },
      'done',
    );
    assert.deepEqual(withoutNotices(await session.send(batch)), withoutNotices(results));
    await store.expectQueue(store.a, []);
    await store.expectQueue(store.b, []);
    assert.equal(await store.record(store.c), undefined);
  },

  async 'concurrent duplicates are applied once, even if the first is aborted'(store) {
    const session = await store.session();
    const batch = session.batch(
      session.requesting(store.a),
      put(store.b, '', { expect: [{ key: store.b, version: 0 }] }),
    );
    const controller = new AbortController();
    session.backend.apply(batch, controller.signal).catch(() => {});
    const copies = Promise.all([session.send(batch), session.send(batch)]);
    controller.abort();
    const [one, other] = await copies;
    assert.deepEqual(typesOf(one), ['requested', 'written']);
    assert.deepEqual(withoutNotices(one), withoutNotices(other));
    assert.deepEqual((await store.queue(store.a)).waiters, []);
  },

  async 'a batch with an out-of-sequence number has no effect'(store) {
    const session = await store.session();
    const old = session.batch(put(store.a, 'old'));
    await session.send(old);
    await session.put(store.a, 'new');
    await expectLost(session.send(old));
    await expectLost(session.send({ ...old, number: 4 }));
    assert.equal((await store.record(store.a))?.value, 'new');
    await session.renew();
    await session.put(store.a, 'next');
  },

  async 'a duplicate batch has no effect after its session ends'(store) {
    const session = await store.session();
    const batch = session.batch(put(store.a, 'old'));
    await session.send(batch);
    await session.end();
    await (await store.session()).put(store.a, null);
    await expectLost(session.send(batch));
    assert.equal(await store.record(store.a), undefined);
  },
};

export const CLOSING: Cases = {
  async 'calls and streams fail after close, but sessions stay alive'(store) {
    const { backend, other, a } = store;
    const holder = await store.request(a);
    const { session } = holder;
    const streams = [
      store.follow((signal) => backend.followHolders(a, signal)),
      store.follow((signal) => backend.followRecords(a, signal)),
    ];
    await store.until(() => streams.every(({ items }) => items.length > 0), 'the first states');
    await backend.close();
    await backend.close();
    const calls = [
      backend.open({ ttlMs: 60_000, life: 'ttl', by: IDENTITY, namespace: a }),
      session.renew(),
      session.end(),
      session.apply(write()),
      backend.queues({ exactly: [a] }),
      backend.records({ exactly: [a] }),
      backend.status(),
    ];
    await Promise.all(calls.map((call) => assert.rejects(call, { code: 'closed' })));
    await store.until(
      () => [...streams, session.listen()].every(({ error }) => HoldfastError.is(error, 'closed')),
      'the streams to fail',
    );
    if (other !== backend) await store.expectQueue(a, [holder]);
  },
};
