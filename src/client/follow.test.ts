/** Following a range while connections break. */
import { afterEach, beforeEach, expect, test } from 'vitest';
import { faultyKv } from '../../test/suites/kv/faults.ts';
import { KvWrapper } from '../../test/suites/kv/kv-wrapper.ts';
import { turn } from '../../test/support/waiting.ts';
import { utf8 } from '../base/bytes.ts';
import { ManualClock } from '../base/clock.ts';
import { seededRandom } from '../base/random.ts';
import type { EmbeddedKv } from '../kv/embedded.ts';
import { openMemoryKv } from '../kv/memory/kv.ts';
import type { RangeResult, Revision } from '../kv/model/transaction.ts';
import { HoldfastError } from '../model/errors.ts';
import { follow } from './follow.ts';

/** Answers once with an earlier state, like a replica that lags. */
class LaggingEngine extends KvWrapper {
  earlier: RangeResult | undefined;

  override async range(): Promise<RangeResult> {
    const answer = this.earlier ?? (await this.inner.range({ key: KEY }));
    this.earlier = undefined;
    return answer;
  }
}

const KEY = utf8('k');
const PAUSE_MS_MIN = 10;

const clock = new ManualClock();
let store: EmbeddedKv;
let replica: LaggingEngine;
let engine: ReturnType<typeof faultyKv>;
let updates: ReturnType<typeof follow>;

beforeEach(async () => {
  store = await openMemoryKv();
  replica = new LaggingEngine(store);
  engine = faultyKv(replica);
  const authority = { engine, clock, random: seededRandom(1), namespace: '' };
  updates = follow(authority, { key: KEY }, new AbortController().signal);
  expect((await updates.next()).value).toMatchObject({ type: 'state' });
});

afterEach(() => store.close());

async function put(): Promise<Revision> {
  return (await store.txn({ success: [{ type: 'put', key: KEY }] })).header.revision;
}

async function turns(): Promise<void> {
  for (let i = 0; i < 10; i++) await turn();
}

test('a state that is older than the last update is read again', async () => {
  replica.earlier = await store.range({ key: KEY });
  const revision = await put();
  expect((await updates.next()).value).toMatchObject({ type: 'events', header: { revision } });
  const next = updates.next();
  await turns();
  engine.cutWatches(new HoldfastError('compacted', 'the history was removed'));
  for (let i = 0; i < 3; i++) {
    await turns();
    clock.advance(100 * PAUSE_MS_MIN);
  }
  expect((await next).value).toMatchObject({ type: 'state', header: { revision } });
  expect(replica.earlier).toBeUndefined();
});

test('the state is read again if a new era began before the reader continued', async () => {
  await store.raiseEra(1);
  const next = updates.next();
  await turns();
  await put();
  clock.advance(100 * PAUSE_MS_MIN);
  expect((await next).value).toMatchObject({ type: 'state', header: { era: 1 } });
});

test('an update resets the back-off of reconnects', async () => {
  for (let i = 0; i < 5; i++) {
    const next = updates.next();
    await turns();
    engine.cutWatches();
    await turns();
    expect(clock.nextAlarmAt()! - clock.now()).toBeLessThanOrEqual(PAUSE_MS_MIN);
    clock.advance(PAUSE_MS_MIN);
    const revision = await put();
    expect((await next).value).toMatchObject({ type: 'events', header: { revision } });
  }
});
