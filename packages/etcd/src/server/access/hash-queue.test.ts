import { test } from 'vitest';
import { untilCollected } from '../../../../../test/support/garbage.ts';
import { HashQueue } from './hash-queue.ts';

test('a login that is cancelled while it waits does not stay in memory', async () => {
  const queue = new HashQueue();
  const enter = (connection: object, { signal }: AbortController): Promise<unknown> =>
    queue
      .run({ name: 'ann', address: '192.0.2.1', connection, signal }, () => new Promise(() => {}))
      .catch(() => {});
  // None of these callers ever leaves, so everyone else waits forever.
  for (let i = 0; i < 10; i++) void enter({}, new AbortController());
  const cancelled = Array.from({ length: 10 }, () => {
    const [connection, caller] = [{}, new AbortController()];
    void enter(connection, caller);
    caller.abort();
    return new WeakRef(connection);
  });
  await untilCollected(cancelled, 'the cancelled logins');
});
