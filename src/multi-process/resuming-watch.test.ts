import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { utf8 } from '../base/bytes.ts';
import { HoldfastError } from '../model/errors.ts';
import { WatchQueue } from '../model/watch/queue.ts';
import type { WatchBatch, WatchRequest } from '../model/watch/watch.ts';
import { openResumingWatch } from './resuming-watch.ts';

const LOST = new HoldfastError('unavailable', 'the owner has ended');
const REFUSED = new HoldfastError('compacted', 'too old');

/** Engines that can be lost. Each has one watch. */
class Engines {
  readonly requests: WatchRequest[] = [];
  readonly watches: WatchQueue[] = [];
  progressRequests = 0;

  async open(request: WatchRequest): Promise<WatchQueue> {
    const requestProgress = (): void => void this.progressRequests++;
    const queue = new WatchQueue({ onDrained() {}, onEnd() {}, requestProgress });
    this.requests.push(request);
    this.watches.push(queue);
    return queue;
  }

  isGone(error: HoldfastError): boolean {
    return error === LOST;
  }
}

function batch(...revisions: number[]): WatchBatch {
  const events = revisions.map((modRevision) => {
    const versions = { createRevision: modRevision, modRevision, version: 1, lease: 0n };
    return { type: 'put', kv: { key: utf8('a'), value: utf8(''), ...versions } } as const;
  });
  return { header: { revision: revisions.at(-1) ?? 0, era: 0 }, events };
}

function progress(revision: number): WatchBatch {
  return { header: { revision, era: 0 }, events: [] };
}

test('a watch continues on the next engine after the last revision that it has delivered', async () => {
  const engines = new Engines();
  const watch = openResumingWatch({ key: utf8('a') }, engines);
  await expect.poll(() => engines.watches.length).toBe(1);
  engines.watches[0]!.confirmCreated({ revision: 4, era: 0 });
  expect(await watch.created).toEqual({ revision: 4, era: 0 });
  const reader = watch[Symbol.asyncIterator]();
  engines.watches[0]!.push(batch(5));
  engines.watches[0]!.push(batch(6));
  engines.watches[0]!.push(progress(8));
  engines.watches[0]!.fail(LOST);
  expect((await reader.next()).value).toEqual(batch(5));
  expect((await reader.next()).value).toEqual(batch(6));
  const next = reader.next();
  await expect.poll(() => engines.watches.length).toBe(2);
  expect(engines.requests.map(({ startRevision }) => startRevision)).toEqual([0, 9]);
  engines.watches[1]!.confirmCreated({ revision: 10, era: 0 });
  engines.watches[1]!.push(batch(8, 9));
  expect((await next).value.events).toEqual(batch(9).events);
  engines.watches[1]!.fail(REFUSED);
  await expect(reader.next()).rejects.toBe(REFUSED);
});

test('a request for progress is repeated on the next engine', async () => {
  const engines = new Engines();
  const watch = openResumingWatch({ key: utf8('a') }, engines);
  watch.requestProgress();
  for (const lost of [true, false]) {
    await expect.poll(() => engines.watches.length).toBe(lost ? 1 : 2);
    engines.watches.at(-1)!.confirmCreated({ revision: 1, era: 0 });
    await expect.poll(() => engines.progressRequests).toBe(engines.watches.length);
    if (lost) engines.watches[0]!.fail(LOST);
  }
  engines.watches[1]!.push(progress(3));
  expect((await watch[Symbol.asyncIterator]().next()).value).toEqual(progress(3));
});

test('closing during a takeover does not wait, and closes the watch that is created later', async () => {
  const engines = new Engines();
  const watch = openResumingWatch({ key: utf8('a') }, engines);
  await watch.close();
  await expect(watch.created).rejects.toMatchObject({ code: 'closed' });
  engines.watches[0]!.confirmCreated({ revision: 1, era: 0 });
  await expect.poll(() => engines.watches[0]!.hasEnded).toBe(true);
  expect(engines.watches).toHaveLength(1);
});

test('a running watch passes a request for progress on, and drops a batch that it has delivered', async () => {
  const engines = new Engines();
  const watch = openResumingWatch({ key: utf8('a') }, engines);
  engines.watches[0]!.confirmCreated({ revision: 4, era: 0 });
  await nextTurn();
  watch.requestProgress();
  expect(engines.progressRequests).toBe(1);
  const reader = watch[Symbol.asyncIterator]();
  for (const one of [batch(5), batch(5), progress(6)]) engines.watches[0]!.push(one);
  expect((await reader.next()).value).toEqual(batch(5));
  expect((await reader.next()).value).toEqual(progress(6));
});

test('a negative start revision is passed on to the engine', () => {
  const engines = new Engines();
  openResumingWatch({ key: utf8('a'), startRevision: -1 }, engines);
  expect(engines.requests).toMatchObject([{ startRevision: -1 }]);
});

test('a closed watch is not opened again when its engine is lost', async () => {
  const engines = new Engines();
  await openResumingWatch({ key: utf8('a') }, engines).close();
  engines.watches[0]!.fail(LOST);
  await nextTurn();
  expect(engines.watches).toHaveLength(1);
});
