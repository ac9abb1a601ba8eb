/** All queues with a prefix as a signal. */
import { signal } from '@preact/signals';
import type { Queue } from '../src/engine/contract.ts';
import type { HoldfastError } from '../src/model/errors.ts';
import { about, read } from './api.ts';
import { repeatUntilAborted } from './timers.ts';

/** After a slow read the pause is longer, so that an open console takes little of the engine's time. */
const PAUSE_PER_READ_MS = 4;

export type ConnectionState =
  | { readonly type: 'reading' }
  | { readonly type: 'live' }
  | { readonly type: 'failed'; readonly error: HoldfastError };

interface Snapshot {
  readonly queues: readonly Queue[];
  readonly hasMore: boolean;
  readonly isKnown: boolean;
}

const NOTHING: Snapshot = { queues: [], hasMore: false, isKnown: false };
export const snapshot = signal(NOTHING);
export const connection = signal<ConnectionState>({ type: 'reading' });

/** Called for another user or prefix, so that nothing of the former one stays on the screen. */
export function resetQueues(): void {
  snapshot.value = NOTHING;
  connection.value = { type: 'reading' };
}

/** Keeps `snapshot` current until `stop` aborts. */
export async function pollQueues(prefix: string, stop: AbortSignal): Promise<void> {
  const attempt = async (): Promise<void> => {
    if (!about.peek()) about.value = await read('about', {}, stop);
    const beganMs = performance.now();
    const { items, hasMore } = await read('queues', { prefix }, stop);
    stop.throwIfAborted();
    snapshot.value = { queues: items, hasMore, isKnown: true };
    connection.value = { type: 'live' };
    await new Promise((resolve) =>
      setTimeout(resolve, PAUSE_PER_READ_MS * (performance.now() - beganMs)),
    );
  };
  connection.value = { type: 'reading' };
  await repeatUntilAborted(stop, attempt, {
    onError: (error) => {
      connection.value = { type: 'failed', error };
    },
  });
}
