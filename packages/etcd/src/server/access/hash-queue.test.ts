import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { expect, test } from 'vitest';
import { turn } from '../../../../../test/support/waiting.ts';
import { HashQueue } from './hash-queue.ts';

setFlagsFromString('--expose-gc');
const collect = runInNewContext('gc') as () => void;

test('a login that is cancelled while it waits does not stay in memory', async () => {
  const queue = new HashQueue();
  const enter = (connection: object, { signal }: AbortController): Promise<unknown> =>
    queue
      .run({ name: 'ann', address: '192.0.2.1', connection, signal }, () => new Promise(() => {}))
      .catch(() => {});
  // None of them leaves, so all others wait for ever.
  for (let i = 0; i < 10; i++) void enter({}, new AbortController());
  const cancelled = Array.from({ length: 10 }, () => {
    const [connection, caller] = [{}, new AbortController()];
    void enter(connection, caller);
    caller.abort();
    return new WeakRef(connection);
  });
  await turn();
  collect();
  expect(cancelled.filter((connection) => connection.deref() !== undefined)).toEqual([]);
});
