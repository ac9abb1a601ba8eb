/** Conformance cases for records, queries, and streams. */
import assert from 'node:assert/strict';
import type { Page, Query, RecordUpdate, StoredRecord } from '../../../backend/contract.ts';
import { within } from '../../waiting.ts';
import { asJson, type Cases, put, type TestStore, write } from '../test-store.ts';

/** Sorted by UTF-8 bytes, which differs from both JavaScript's default order and locale order. */
const SORTED = ['%', 'B', '\\', '_', 'a', 'a b', 'a-b', 'a/b', 'a0', 'é', '\uffff', '😀'];

export const RECORDS: Cases = {
  async "a key's version increases with every put, even across deletes"(store) {
    const session = await store.session();
    const first = await session.put(store.a, '');
    const second = await session.put(store.a, '');
    await session.put(store.a, null);
    assert.equal(await store.record(store.a), undefined);
    const version = await session.put(store.a, '');
    assert(0 < first && first < second && second < version);
    assert.deepEqual(asJson(await store.record(store.a)), { key: store.a, value: '', version });
  },

  async 'a write is atomic and gives all its keys the same version'(store) {
    const { a, b, c } = store;
    const session = await store.session();
    const read = { key: a, version: await session.put(a, 'old') };
    const changes = [
      { key: a, value: null },
      { key: b, value: '1' },
      { key: c, value: '2' },
    ];
    for (const expect of [
      [{ key: a, version: 0 }],
      [{ key: a, version: read.version + 1 }],
      [read, { ...read, key: b }],
    ]) {
      await session.expect(write({ expect, changes }), 'conflict');
    }
    assert.equal(await store.record(b), undefined);
    const { version } = await session.expect(
      write({ expect: [read, { key: b, version: 0 }], changes }),
      'written',
    );
    const { items } = await store.other.records({ exactly: [a, b, c] });
    assert.deepEqual(
      asJson(items),
      changes.slice(1).map((change) => ({ ...change, version })),
    );
  },

  async 'a lost hold is reported before a conflict'(store) {
    const holder = await store.request(store.a);
    await holder.session.put(store.b, 'old');
    const operation = put(store.b, 'new', {
      holds: [holder.hold],
      expect: [{ key: store.b, version: 0 }],
    });
    await holder.session.expect(operation, 'conflict');
    await store.release(holder);
    await holder.session.expect(operation, 'not-held');
  },

  async 'the most recent put determines which session owns a record'(store) {
    const [first, second] = [await store.session(), await store.session()];
    for (const key of [store.a, store.b]) await first.put(key, '', true);
    await first.put(store.a, '');
    await second.put(store.b, '', true);
    await first.end();
    assert(await store.record(store.b));
    await second.end();
    assert((await store.record(store.a)) && !(await store.record(store.b)));
  },

  async 'values come back unchanged'(store) {
    const session = await store.session();
    for (const value of ['null', '{"a": 1.0}', '\ufeff\'"\\u0000\n\u0001 e\u0301😀 ']) {
      await session.put(store.a, value);
      assert.equal((await store.record(store.a))?.value, value);
      const leader = await session.request(store.b, { value });
      assert.equal((await store.queue(store.b)).holders[0]?.value, value);
      await store.release(leader);
    }
  },

  async 'lastToken is at least as high as every token and version'(store) {
    const { token, session } = await store.request(store.a);
    assert((await store.other.status()).lastToken >= token);
    const version = await session.put(store.b, '');
    assert((await store.other.status()).lastToken >= version);
  },
};

export const READS: Cases = {
  async 'records are returned in the requested order, or paginated in UTF-8 byte order'(store) {
    const session = await store.session();
    await session.apply(...SORTED.toReversed().map((key) => put(store.name(key), '')));
    await checkQueries(
      store,
      (query) => store.other.records(query),
      ({ key }) => key,
    );
  },

  async 'queues are returned in the requested order, or paginated in UTF-8 byte order'(store) {
    const session = await store.session();
    await session.apply(
      ...[...SORTED.toReversed(), 'a'].map((name) => session.requesting(store.name(name))),
    );
    await store.release(await session.request(store.c));
    await checkQueries(
      store,
      (query) => store.other.queues(query),
      ({ name }) => name,
    );
  },

  async 'followRecords yields all records under its prefix, and then their changes'(store) {
    const session = await store.session();
    const [old, added] = [store.name('a/old'), store.name('a/new')];
    await session.apply(put(old, ''), put(store.b, ''));
    const { items } = store.follow((signal) => store.other.followRecords(store.name('a/'), signal));
    await store.until(() => items.length > 0, 'the first update');
    assert.deepEqual([items[0]!.isWhole, items[0]!.epoch], [true, session.opened.epoch]);
    assert.deepEqual([...replay(items).keys()], [old]);
    await session.apply(put(store.c, ''), put(old, null));
    await session.put(added, '', true);
    await store.until(() => [...replay(items).keys()].join() === added, 'the changes');
    await session.end();
    await store.until(() => replay(items).size === 0, 'the ephemeral record to be deleted');
  },

  async 'streams and pages never show a partial write or go back in time'(store) {
    const { a, b } = store;
    const prefix = store.name('');
    const { items: updates } = store.follow((signal) => store.other.followRecords(prefix, signal));
    const work = async (): Promise<void> => {
      const session = await store.session();
      for (let round = 0; round < 10; round++) {
        await session.apply(write({ changes: [a, b].map((key) => ({ key, value: '' })) }));
        const { items } = await store.other.records(
          round % 2 ? { exactly: [a, b] } : { prefix, limit: 2 },
        );
        assert.equal(items[0]!.version, items[1]!.version);
      }
    };
    await Promise.all([work(), work(), work()]);
    const newest = (await store.record(a))!.version;
    await store.until(() => replay(updates).get(a)?.version === newest, 'the last write');
    const states = updates.map((_, at) => replay(updates.slice(0, at + 1)));
    const versionsOf = (key: string) => states.map((state) => state.get(key)?.version ?? 0);
    assert.deepEqual(
      versionsOf(a),
      versionsOf(b).sort((x, y) => x - y),
    );
  },

  async 'streams end without an error when their signal aborts'(store) {
    const { id, backend } = await store.session();
    const controller = new AbortController();
    const { signal } = controller;
    let items = 0;
    const streams = [
      backend.notices(id, signal),
      backend.followHolders(store.a, signal),
      backend.followRecords(store.a, signal),
    ];
    const ends = streams.map(async (stream) => {
      for await (const _ of stream) items++;
    });
    await store.until(() => items >= 2, 'the first states');
    controller.abort();
    await within(Promise.all(ends), 'the streams to end');
  },
};

async function checkQueries<T>(
  store: TestStore,
  read: (query: Query) => Promise<Page<T>>,
  nameOf: (item: T) => string,
): Promise<void> {
  const { epoch } = await store.backend.status();
  const prefix = store.name('');
  const expect = async (query: Query, names: readonly string[], hasMore = false): Promise<void> => {
    const page = await read(query);
    const found = page.items.map((item) => nameOf(item).slice(prefix.length));
    assert.deepEqual([found, page.hasMore, page.epoch], [names, hasMore, epoch]);
  };
  await expect({ exactly: ['é', 'c', 'B', 'a'].map((name) => prefix + name) }, ['é', 'B', 'a']);
  await expect({ exactly: [] }, []);
  await expect({ prefix, limit: SORTED.length }, SORTED);
  for (const [at, name] of SORTED.entries()) {
    await expect(
      { prefix, after: prefix + name, limit: 2 },
      SORTED.slice(at + 1, at + 3),
      at + 3 < SORTED.length,
    );
    await expect(
      { prefix: prefix + name, after: prefix, limit: 100 },
      SORTED.filter((one) => one.startsWith(name)),
    );
  }
  await expect({ prefix: `${prefix}a/`, limit: 100 }, ['a/b']);
}

/** Returns the records that a subscriber would have after applying these updates. */
export function replay(updates: readonly RecordUpdate[]): Map<string, StoredRecord> {
  const state = new Map<string, StoredRecord>();
  for (const { isWhole, records, deleted } of updates) {
    if (isWhole) state.clear();
    for (const key of deleted) state.delete(key);
    for (const record of records) state.set(record.key, record);
  }
  return state;
}
