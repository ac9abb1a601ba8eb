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
  async 'a session has a new id, at least its TTL, and the origin of the backend'(store) {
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

  async 'a session may last for a year'(store) {
    const yearMs = 365 * 86_400_000;
    await (await store.session(yearMs)).request(store.a);
    assert((await store.queue(store.a)).holders[0]!.ttlLeftMs! > 0.99 * yearMs);
  },

  async 'any process can end a session with its lock requests and ephemeral records, also twice'(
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

  async 'an ended session cannot renew, write or follow its notices'(store) {
    const session = await store.session();
    await store.other.end(session.id);
    await expectLost(session.apply(put(store.a, 'late')));
    await expectLost(session.renew());
    await store.until(() => HoldfastError.is(session.listen().error, 'session-lost'), 'the error');
    assert.equal(await store.record(store.a), undefined);
  },

  async 'renewals from any process keep a session beyond its TTL'(store) {
    const session = await store.session(store.fixture.ttlMs);
    const holder = await session.request(store.a);
    const waiter = await store.request(store.a);
    for (let renewals = 0; renewals < 5; renewals++) {
      await store.other.renew(session.id);
      await store.advance(session.opened.ttlMs / 3);
    }
    await store.expectQueue(store.a, [holder], [waiter]);
  },

  async 'a waiter gets the name after the TTL of its holder, and not before'(store) {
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

  async 'an expired session leaves nothing, even if no lock request waits for it'(store) {
    const session = await store.session(store.fixture.ttlMs);
    const { hold } = await session.request(store.a);
    await session.put(store.b, '', true);
    await store.advance(session.opened.ttlMs + 1);
    await store.until(async () => !(await store.record(store.b)), 'the record to end');
    await store.expectQueue(store.a, []);
    const next = await store.session();
    await next.expect(write({ holds: [hold] }), 'not-held');
    await next.expect(write({ expect: [{ key: store.b, version: 0 }] }), 'written');
    await next.request(store.a, { wait: false });
    await expectLost(session.renew());
  },

  async 'a waiter that has expired does not keep the name from the next one'(store) {
    const holder = await store.request(store.a);
    const session = await store.session(store.fixture.ttlMs);
    await session.request(store.a);
    const next = await store.request(store.a);
    await store.advance(session.opened.ttlMs + 1);
    assert.deepEqual(next.session.notices, []);
    await store.release(holder);
    await store.held(next);
  },

  async 'followers see an expiry that no other request has found'(store) {
    const session = await store.session(store.fixture.ttlMs);
    const writer = await store.session(store.fixture.ttlMs);
    await Promise.all([session.request(store.a), writer.put(store.b, '', true)]);
    const holders = store.follow((signal) => store.other.followHolders(store.a, signal)).items;
    const updates = store.follow((signal) => store.backend.followRecords(store.b, signal)).items;
    await store.until(() => holders.length > 0 && updates.length > 0, 'the first states');
    await store.advance(session.opened.ttlMs + 1);
    await store.until(() => holders.at(-1)!.length === 0, 'the holder to end');
    await store.until(
      () =>
        updates.some(({ isWhole, records, deleted }) =>
          isWhole ? records.length === 0 : deleted.includes(store.b),
        ),
      'the record to end',
    );
  },
};

export const BATCHES: Cases = {
  async 'each operation sees the earlier ones of its batch, and fails alone'(store) {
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

  async 'a copy of the last batch gets the same results, although the store has changed'(store) {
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

  async 'copies that arrive together are applied once, also if the first is given up'(store) {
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

  async 'a batch with an older or a skipped number changes nothing'(store) {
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

  async 'a copy of a batch does nothing after the end of its session'(store) {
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
  async 'after close, calls and streams fail, and sessions go on'(store) {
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
