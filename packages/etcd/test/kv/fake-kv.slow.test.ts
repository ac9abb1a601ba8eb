/**
 * Sends the same random requests to the fake and to real etcd, and compares the responses. That
 * keeps the fake honest, and it checks that the client encodes and decodes every field correctly.
 */
import * as fc from 'fast-check';
import { utf8 } from 'holdfast/internal';
import { expect, test } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { etcdUrl, isEtcdAtLeast, startEtcd } from '#support/servers/etcd.ts';
import type { Kv } from '../../src/kv/contract.ts';
import { prefixRange } from '../../src/kv/range.ts';
import type { Compare, Operation, TxnRequest } from '../../src/kv/transaction.ts';
import type { WatchEvent, WatchRequest } from '../../src/kv/watch.ts';
import { createFakeKv } from './fake-kv.ts';
import { openKv, putKey } from './helpers.ts';

const REQUESTS = 3_000;
const seed = Date.now() % 2 ** 31;

const keyAmong = (...names: string[]) => fc.constantFrom(...names).map(utf8);
const key = keyAmong('k/a', 'k/b', 'k/b/1', 'k/c', 'k/d');
const range = fc.oneof(fc.record({ key }), fc.record({ key, end: keyAmong('k/c', 'k0', '\0') }));
const value = fc.uint8Array({ maxLength: 2, max: 2 });
// The second ID doesn't fit in a number, and the third is only one higher.
const lease = fc.constantFrom(1n, 2n ** 63n - 2n, 2n ** 63n - 1n);
const revision = fc.integer({ min: 0, max: 1_000 });

const compare = fc
  .tuple(
    range,
    fc.constantFrom('=', '<', '>'),
    fc.oneof(
      fc.record({ target: fc.constant('version'), value: fc.nat(3) }),
      fc.record({ target: fc.constantFrom('create', 'mod'), value: revision }),
      fc.record({ target: fc.constant('value'), value }),
      fc.record({ target: fc.constant('lease'), value: fc.oneof(lease, fc.constant(0n)) }),
    ),
  )
  .map(([keys, result, operand]) => ({ ...keys, result, ...operand }) as Compare);

const readOptions = fc.record(
  { limit: fc.nat(3), revision, keysOnly: fc.boolean(), maxCreateRevision: revision },
  { requiredKeys: [] },
);
const read = fc
  .tuple(range, readOptions)
  .map(([keys, options]) => ({ type: 'range', ...keys, ...options }) as const);
const put = fc
  .oneof(
    fc.record({ key, value }),
    fc.record({ key, value, lease }),
    fc.record({ key, value, ignoreLease: fc.constant(true) }),
  )
  .map((fields) => ({ type: 'put', ...fields }) as const);
const remove = fc.record({ key }).map((keys) => ({ type: 'delete', ...keys }) as const);

function transaction(operation: fc.Arbitrary<Operation>): fc.Arbitrary<TxnRequest> {
  const branch = fc.array(operation, { maxLength: 2 });
  return fc.record({
    compare: fc.array(compare, { maxLength: 2 }),
    success: branch,
    failure: branch,
  });
}

const plain = fc.oneof(read, put, remove);
const nested = transaction(plain).map((inner) => ({ type: 'txn', ...inner }) as const);

type Step = (kv: Kv) => Promise<unknown>;

const step: fc.Arbitrary<Step> = fc.oneof(
  { weight: 6, arbitrary: transaction(plain).map((request) => (kv: Kv) => kv.txn(request)) },
  { weight: 3, arbitrary: nested.map((inner) => (kv: Kv) => kv.txn({ success: [inner] })) },
  lease.map((id) => (kv: Kv) => kv.grantLease({ id, ttlMs: 3_600_000 })),
  lease.map((id) => (kv: Kv) => kv.keepAlive(id)),
  lease.map((id) => (kv: Kv) => kv.revokeLease(id)),
);

/**
 * etcd 3.7 reports every lease as 0 in a `keysOnly` read, while older releases and the fake report
 * the real lease. So on 3.7, we don't compare the lease of a key that came back without a value.
 */
const hidesLeases = installed('etcd') && isEtcdAtLeast('3.7');

/** Makes responses comparable. Real etcd leaves out a token offset of 0, and uses `Buffer`s. */
function describeOutcome(outcome: PromiseSettledResult<unknown>): unknown {
  if (outcome.status === 'rejected') return `failed: ${outcome.reason.outcome}`;
  const json = JSON.stringify(outcome.value, (name, field) => {
    if (name === 'tokenOffset') return undefined;
    if (hidesLeases && field?.lease !== undefined && field.value?.length === 0)
      return { ...field, lease: 0n };
    return typeof field === 'bigint' || field instanceof Uint8Array ? String(field) : field;
  });
  return JSON.parse(json);
}

/** Replays the history of the `k/` keys, up to the marker that the test writes last. */
async function replay(kv: Kv, filter: Partial<WatchRequest>): Promise<WatchEvent[]> {
  const request = { ...prefixRange(utf8('k/')), startRevision: 1, ...filter };
  const all: WatchEvent[] = [];
  for await (const { events } of kv.watch(request, AbortSignal.timeout(30_000))) {
    all.push(...events);
    const markers = all.filter(({ kv }) => String(kv.key) === String(utf8('k/end')));
    if (markers.length === (filter.noPut || filter.noDelete ? 1 : 2)) break;
  }
  return all;
}

test.skipIf(!installed('etcd'))(`the fake responds the way etcd does (seed ${seed})`, async () => {
  await using etcd = await startEtcd();
  await using real = await openKv(etcdUrl(etcd));
  await using fake = createFakeKv();
  const compareOutcomes = async (run: Step): Promise<boolean> => {
    const [expected, actual] = await Promise.allSettled([run(real), run(fake)]);
    expect(describeOutcome(actual)).toEqual(describeOutcome(expected));
    return expected.status === 'fulfilled';
  };

  let succeeded = 0;
  for (const run of await fc.sample(step, { seed, numRuns: REQUESTS })) {
    if (await compareOutcomes(run)) succeeded++;
  }
  expect(succeeded).toBeGreaterThan(REQUESTS / 2);

  // etcd breaks ties between keys from one revision arbitrarily, so these get separate revisions.
  for (const name of ['n/b', 'n/c', 'n/a', 'k/end'])
    await compareOutcomes((kv) => putKey(kv, name));
  const newest = {
    type: 'range',
    ...prefixRange(utf8('n/')),
    newestFirst: true,
    limit: 2,
  } as const;
  const cleanUp = { type: 'delete', ...prefixRange(utf8('k/')) } as const;
  expect(await compareOutcomes((kv) => kv.txn({ success: [newest, cleanUp] }))).toBe(true);
  for (const filter of [{}, { noPut: true }, { noDelete: true }]) {
    expect(await compareOutcomes((kv) => replay(kv, filter))).toBe(true);
  }
});
