/** Watches that forward batches from other watches. */
import { HoldfastError } from 'holdfast';
import { WatchQueue } from './queue.ts';
import type { ListenableWatch, Watch, WatchBatch } from './watch.ts';

export interface RelayOptions {
  /** Converts a batch to the batches that the reader gets. */
  readonly convert?: (batch: WatchBatch) => readonly WatchBatch[];
  /** Called once when the watch was closed, was refused or has failed. */
  readonly onEnd?: () => void;
}

/** A watch with the converted batches of `source`. When it ends, it closes `source`. */
export function relayWatch(source: Watch, options: RelayOptions): Watch {
  const { convert = (batch) => [batch], onEnd } = options;
  const inner = supportListener(source);
  const queue = new WatchQueue({
    onDrained: () => inner.resume(),
    requestProgress: () => inner.requestProgress(),
    onEnd() {
      onEnd?.();
      void inner.close();
    },
  });
  confirmWith(queue, inner);
  inner.listen({
    get full() {
      return !queue.isReady && !inner.hasEnded;
    },
    onBatch(batch) {
      for (const converted of convert(batch)) queue.push(converted);
    },
    onError: (error) => queue.fail(error),
  });
  return queue;
}

/** Returns the watch itself if it supports listeners. Otherwise its batches are read into a queue. */
export function supportListener(watch: Watch): ListenableWatch {
  if ('listen' in watch) return watch as ListenableWatch;
  const batches = watch[Symbol.asyncIterator]();
  let isReading = false;
  const read = async (): Promise<void> => {
    if (isReading) return;
    isReading = true;
    try {
      while (queue.isEmpty && !queue.hasEnded) {
        const step = await batches.next();
        if (step.done) await queue.close();
        else queue.push(step.value);
      }
    } catch (error) {
      queue.fail(HoldfastError.from(error));
    }
    isReading = false;
  };
  const queue = new WatchQueue({
    onDrained: () => void read(),
    requestProgress: () => watch.requestProgress(),
    onEnd: () => void watch.close(),
  });
  confirmWith(queue, watch);
  return queue;
}

function confirmWith(queue: WatchQueue, { created }: Watch): void {
  created.then(
    (header) => queue.confirmCreated(header),
    (error: unknown) => queue.fail(HoldfastError.from(error)),
  );
}
