import { describe, expect, test } from 'vitest';
import { utf8 } from '../../../../../holdfast/src/base/bytes.ts';
import { HoldfastError } from '../../../../../holdfast/src/model/errors.ts';
import { QueueMemory, refusedWatch, WatchQueue } from './queue.ts';
import { type WatchBatch, weighEvents } from './watch.ts';

const BROKEN = new HoldfastError('unavailable', 'broken');

function batch(revision: number): WatchBatch {
  const versions = { createRevision: revision, modRevision: revision, version: 1, lease: 0n };
  const kv = { key: utf8('key'), value: utf8('value'), ...versions };
  return { header: { revision, epochNumber: 0 }, events: [{ type: 'put', kv }] };
}

/** A queue, and the calls that its producer has received. */
function createQueue(): { readonly queue: WatchQueue; readonly calls: string[] } {
  const calls: string[] = [];
  const queue = new WatchQueue({
    onDrained: () => calls.push('drained'),
    onEnd: () => calls.push('end'),
    requestProgress: () => calls.push('progress'),
  });
  return { queue, calls };
}

/** Takes batches until it has `room` of them. */
class Listener {
  room = Number.POSITIVE_INFINITY;
  readonly received: (number | HoldfastError)[] = [];

  get full(): boolean {
    return this.received.length >= this.room;
  }

  onBatch({ header }: WatchBatch): void {
    this.received.push(header.revision);
  }

  onError(error: HoldfastError): void {
    this.received.push(error);
  }
}

describe('a reader that iterates', () => {
  test('gets the queued batches, then the error, and the error again', async () => {
    const { queue, calls } = createQueue();
    queue.push(batch(1));
    expect(queue.sizeBytes).toBeGreaterThan(0);
    queue.fail(BROKEN);
    queue.push(batch(2));
    const reader = queue[Symbol.asyncIterator]();
    expect((await reader.next()).value).toEqual(batch(1));
    expect(queue.sizeBytes).toBe(0);
    await expect(reader.next()).rejects.toBe(BROKEN);
    await expect(reader.next()).rejects.toBe(BROKEN);
    expect(calls).toEqual(['end']);
  });

  test('causes a call of the producer only when it waits', async () => {
    const { queue, calls } = createQueue();
    queue.push(batch(1));
    const reader = queue[Symbol.asyncIterator]();
    await reader.next();
    expect(calls).toEqual([]);
    const next = reader.next();
    expect(calls).toEqual(['drained']);
    queue.push(batch(2));
    expect([queue.isEmpty, queue.sizeBytes]).toEqual([true, 0]);
    expect((await next).value).toEqual(batch(2));
  });

  test('gets the end, and not the queued batches, after the watch was closed', async () => {
    const { queue, calls } = createQueue();
    const waiting = queue[Symbol.asyncIterator]().next();
    queue.push(batch(1));
    queue.push(batch(2));
    await queue.close();
    await queue.close();
    queue.requestProgress();
    expect((await waiting).value).toEqual(batch(1));
    for await (const _ of queue) expect.unreachable();
    expect(calls).toEqual(['drained', 'end']);
  });
});

describe('a listener', () => {
  test('gets batches at once, and the others and the error when it has room again', () => {
    const { queue, calls } = createQueue();
    const listener = new Listener();
    listener.room = 2;
    queue.push(batch(1));
    queue.listen(listener);
    expect(calls).toEqual(['drained']);
    for (const revision of [2, 3, 4]) queue.push(batch(revision));
    queue.fail(BROKEN);
    expect(listener.received).toEqual([1, 2]);
    listener.room = 4;
    queue.resume();
    expect(listener.received).toEqual([1, 2, 3, 4]);
    listener.room = 9;
    queue.resume();
    queue.resume();
    expect(listener.received).toEqual([1, 2, 3, 4, BROKEN]);
  });

  test('that throws ends its watch, and not the producer', () => {
    const { queue, calls } = createQueue();
    const listener = new Listener();
    listener.onBatch = () => {
      throw BROKEN;
    };
    queue.listen(listener);
    queue.push(batch(1));
    expect(calls).toEqual(['drained', 'end']);
    expect(listener.received).toEqual([BROKEN]);
  });

  test('is not called after the watch was closed', async () => {
    const { queue } = createQueue();
    const listener = new Listener();
    queue.listen(listener);
    await queue.close();
    queue.push(batch(1));
    expect(listener.received).toEqual([]);
  });
});

test('queues share a memory, and each may use as much as it leaves free', async () => {
  const ignore = (): void => {};
  const producer = { onDrained: ignore, onEnd: ignore, requestProgress: ignore };
  const unit = weighEvents(batch(1).events);
  const memory = new QueueMemory(6 * unit);
  const queues = [1, 2, 3].map(() => new WatchQueue(producer, memory));
  const fill = (queue: WatchQueue): number => {
    let taken = 0;
    while (queue.offer(batch(1))) taken++;
    return taken;
  };
  expect(queues.map(fill)).toEqual([3, 2, 1]);
  // A reader that waits gets its batch anyway.
  const waiting = new WatchQueue(producer, memory);
  const next = waiting[Symbol.asyncIterator]().next();
  expect([waiting.offer(batch(7)), waiting.offer(batch(8))]).toEqual([true, false]);
  expect((await next).value).toEqual(batch(7));
  for (const queue of queues) await queue.close();
  expect(memory.usedBytes).toBe(0);
});

test('a watch that ends before it was created rejects `created`', async () => {
  const { queue } = createQueue();
  await queue.close();
  queue.confirmCreated({ revision: 1, epochNumber: 0 });
  await expect(queue.created).rejects.toMatchObject({ code: 'closed' });
  const refused = refusedWatch(BROKEN);
  await expect(refused.created).rejects.toBe(BROKEN);
  await expect(refused[Symbol.asyncIterator]().next()).rejects.toBe(BROKEN);
});

test('an abort signal fails the watch, and is not watched after the end', async () => {
  const aborting = new AbortController();
  const { queue } = createQueue();
  queue.failOnAbort(aborting.signal).confirmCreated({ revision: 1, epochNumber: 0 });
  const next = queue[Symbol.asyncIterator]().next();
  aborting.abort();
  await expect(next).rejects.toMatchObject({ code: 'cancelled' });
  const late = new AbortController();
  const closed = createQueue().queue.failOnAbort(late.signal);
  await closed.close();
  late.abort();
  expect((await closed[Symbol.asyncIterator]().next()).done).toBe(true);
});
