/**
 * Conformance cases for starting a new epoch, and for what sessions from the previous epoch can
 * still do.
 */
import assert from 'node:assert/strict';
import type { Status } from '../../../backend/contract.ts';
import { type Cases, expectLost, put, retry, type TestStore, write } from '../test-store.ts';
import { replay } from './records.ts';

async function begin({ other }: TestStore): Promise<Status> {
  const { epoch } = await retry(() => other.status());
  return await retry(() => other.beginEpoch({ after: epoch, above: 1 }));
}

export const NEW_EPOCH: Cases = {
  async 'tokens and versions continue above the given token'(store) {
    const before = await retry(() => store.backend.status());
    const above = before.lastToken + 1e9;
    const status = await retry(() => store.other.beginEpoch({ after: before.epoch, above }));
    assert(status.epoch !== before.epoch && status.lastToken >= above);
    assert.equal(status.backendId, before.backendId);
    const { token, session } = await store.request(store.a);
    assert(token > above && (await session.put(store.b, '')) > above);
    assert.equal(session.opened.epoch, status.epoch);
  },

  async "passing a low token doesn't lower tokens or versions, and records are kept"(store) {
    const old = await store.request(store.a);
    const before = await old.session.put(store.b, 'kept');
    await begin(store);
    const { token, session } = await store.request(store.a);
    const { key, value, version } = (await store.record(store.b))!;
    assert(token > old.token && version >= before && value === 'kept');
    await session.expect(put(key, 'new', { expect: [{ key, version }] }), 'written');
  },

  async 'a request can set the backend ID, and a delayed duplicate is ignored'(store) {
    const request = {
      after: (await retry(() => store.backend.status())).epoch,
      above: 1,
      backendId: '0123456789abcdef',
    };
    const { epoch } = await retry(() => store.backend.beginEpoch(request));
    const session = await store.session();
    const status = await retry(() =>
      store.other.beginEpoch({ ...request, backendId: 'fedcba9876543210' }),
    );
    assert.deepEqual([status.epoch, status.backendId], [epoch, request.backendId]);
    await session.renew();
  },

  async 'an older session can only be ended, and its locks stay taken until then'(store) {
    const [old, renewing] = [await store.request(store.a), await store.session()];
    await begin(store);
    await expectLost(old.session.apply(put(store.b, 'late')));
    await expectLost(retry(() => store.backend.renew(renewing.id)));
    await expectLost(old.session.renew());
    assert.equal(await store.record(store.b), undefined);
    const session = await store.session();
    await session.expect(session.requesting(store.a, { wait: false }), 'busy');
    const next = await session.request(store.a);
    assert.deepEqual(session.notices, []);
    await old.session.end();
    await store.held(next);
  },

  async 'an older session expires'(store) {
    const old = await store.session(store.fixture.ttlMs);
    await old.request(store.a);
    await begin(store);
    const next = await store.request(store.a);
    await store.advance(old.opened.ttlMs + 1);
    await store.held(next);
  },

  async "an older waiter isn't granted the lock"(store) {
    const [holder, waiter] = [await store.request(store.a), await store.request(store.a)];
    await begin(store);
    await holder.session.end();
    await expectLost(waiter.session.renew());
    await store.until(() => waiter.session.listen().error !== undefined, 'the notices to fail');
    assert(waiter.session.notices.every(({ state }) => state !== 'held'));
  },

  async 'an older hold can only be used to break the lock'(store) {
    const old = await store.request(store.a);
    await begin(store);
    const session = await store.session();
    const shown = { ...old.hold, token: (await store.queue(store.a)).holders[0]!.token };
    for (const hold of [old.hold, shown]) {
      await session.expect(write({ holds: [hold] }), 'not-held');
      await session.expect({ type: 'move', id: session.nextId(), hold }, 'not-held');
    }
    await session.expect({ type: 'break', hold: shown, note: '' }, 'done');
    await session.request(store.a, { wait: false });
  },

  async 'followRecords yields a full snapshot again'(store) {
    const { items } = store.follow((signal) => store.backend.followRecords(store.a, signal));
    await store.until(() => items.length > 0, 'the first update');
    const { epoch } = await begin(store);
    const version = await (await store.session()).put(store.a, '');
    await store.until(() => replay(items).get(store.a)?.version === version, 'the record');
    assert(items.find((update) => update.epoch === epoch)?.isWhole);
  },
};
