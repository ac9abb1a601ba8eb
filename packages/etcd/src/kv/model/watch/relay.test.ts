import { expect, test } from 'vitest';
import { HoldfastError } from '../../../../../holdfast/src/model/errors.ts';
import { WatchQueue } from './queue.ts';
import { relayWatch, supportListener } from './relay.ts';
import type { Watch, WatchBatch } from './watch.ts';

const BROKEN = new HoldfastError('unavailable', 'broken');

function batch(revision: number): WatchBatch {
  return { header: { revision, epochNumber: 0 }, events: [] };
}

function createQueue(): WatchQueue {
  const ignore = (): void => {};
  return new WatchQueue({ onDrained: ignore, onEnd: ignore, requestProgress: ignore });
}

/** The same watch without a listener, like those of other stores. */
function withoutListener(watch: Watch): Watch {
  return {
    created: watch.created,
    requestProgress: () => watch.requestProgress(),
    close: () => watch.close(),
    [Symbol.asyncDispose]: () => watch.close(),
    [Symbol.asyncIterator]: () => watch[Symbol.asyncIterator](),
  };
}

for (const [name, view] of [
  ['listener', (watch: Watch) => watch],
  ['iterator', withoutListener],
] as const) {
  test(`a relay by ${name} converts batches, and one at a time waits for a slow reader`, async () => {
    const inner = createQueue();
    // The second batch is left out, and the third one is split.
    const parts = [[], [1], [], [3, 3.5], [4]];
    const convert = ({ header }: WatchBatch) => parts[header.revision]!.map(batch);
    const watch = relayWatch(view(inner), { convert });
    inner.confirmCreated({ revision: 7, epochNumber: 0 });
    expect(await watch.created).toEqual({ revision: 7, epochNumber: 0 });
    for (const revision of [1, 2, 3, 4]) inner.push(batch(revision));
    expect(inner.isEmpty).toBe(false);
    inner.fail(BROKEN);
    const received: number[] = [];
    const readAll = async (): Promise<void> => {
      for await (const { header } of watch) received.push(header.revision);
    };
    await expect(readAll()).rejects.toBe(BROKEN);
    expect(received).toEqual([1, 3, 3.5, 4]);
  });

  test(`a relay by ${name} reports its end once, and closes the other watch`, async () => {
    const ends: string[] = [];
    const [closed, failed, refused] = [createQueue(), createQueue(), createQueue()];
    const watch = relayWatch(view(closed), { onEnd: () => ends.push('closed') });
    await watch.close();
    await watch.close();
    expect(closed.hasEnded).toBe(true);
    const failing = relayWatch(view(failed), { onEnd: () => ends.push('failed') });
    failed.confirmCreated({ revision: 1, epochNumber: 0 });
    await failing.created;
    failed.fail(BROKEN);
    await expect(failing[Symbol.asyncIterator]().next()).rejects.toBe(BROKEN);
    refused.fail(BROKEN);
    const never = relayWatch(view(refused), { onEnd: () => ends.push('refused') });
    await expect(never.created).rejects.toBe(BROKEN);
    expect(ends).toEqual(['closed', 'failed', 'refused']);
  });
}

test('a watch that supports listeners is used directly', () => {
  const queue = createQueue();
  expect(supportListener(queue)).toBe(queue);
});

test("a relay doesn't take a batch until its reader is ready", async () => {
  const inner = createQueue();
  const watch = relayWatch(inner, {});
  inner.push(batch(1));
  expect(inner.isEmpty).toBe(false);
  expect((await watch[Symbol.asyncIterator]().next()).value).toEqual(batch(1));
  expect(inner.isEmpty).toBe(true);
});
