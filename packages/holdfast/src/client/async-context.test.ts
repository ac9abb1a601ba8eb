/**
 * Tests that a client's background tasks don't inherit the trace or transaction of the request that
 * started them.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { expect, onTestFinished, test, vi } from 'vitest';
import { setUp, TTL_MS } from '#support/clients.ts';
import { inBackground } from '../base/clock.ts';
import { captureContexts } from '../base/node/async-context.ts';
import { delay } from '../testing/verdicts.ts';
import { connect, type LockClient } from './client.ts';

/** Records the context of each call to the backend, and of each timer that is set. */
async function observe() {
  const { link, clock, pass, finish } = await setUp();
  const storage = new AsyncLocalStorage<string>();
  const calls = new Set<string>();
  const timers = new Set<{ readonly context: string | undefined }>();
  // Like a real timer, this one fires in the async context where it was set.
  const wakeAt = (atMs: number, wake: () => void) => {
    const [timer, resume] = [{ context: storage.getStore() }, captureContexts()];
    timers.add(timer);
    const cancel = clock.wakeAt(atMs, () => timers.delete(timer) && resume(wake));
    return () => timers.delete(timer) && cancel();
  };
  await pass(TTL_MS);
  link.inject(({ method }) => void calls.add(`${method} in ${storage.getStore()}`));
  const options = { clock: { ...inBackground(clock), wakeAt }, log: () => {} };
  const locks = await storage.run('connect', () => connect(link, options));
  onTestFinished(() => finish(locks.close()).finally(() => storage.disable()));
  return { locks, storage, calls, timers, pass, finish };
}

const REQUESTS: Record<string, (locks: LockClient) => unknown> = {
  'takes a lock': (locks) => locks.acquire('a'),
  'waits for a lock': async (locks) => {
    await locks.cooldown('a', '1s');
    await locks.withLock('a', () => {});
  },
  'is rejected by a guard': (locks) =>
    locks.reportRejection({ guard: 'file', resource: 'a', token: 1 }),
  'opens a view': (locks) => locks.view('a/').ready(),
  'defines a schedule': (locks) => locks.schedule('s', '0 0 1 1 *', () => {}),
};

test.each(Object.entries(REQUESTS))(
  "timers and backend calls don't keep the async context of a request that %s",
  async (_, request) => {
    const { locks, storage, calls, timers, pass, finish } = await observe();
    await finish(storage.run('request', async () => await request(locks)));
    expect([...timers].filter(({ context }) => context !== 'connect')).toEqual([]);
    await pass(2 * TTL_MS);
    expect(calls.size).toBeGreaterThan(0);
    expect([...calls].filter((call) => !call.endsWith('in connect'))).toEqual([]);
  },
);

test("a callback runs in its caller's context, even after a wait and in a shared batch", async () => {
  const { locks, storage, finish } = await observe();
  const callers = ['first', 'second', 'third'];
  const runs = callers.map((caller) =>
    storage.run(caller, () => locks.withLock('a', () => storage.getStore())),
  );
  expect(await finish(Promise.all(runs))).toEqual(callers);
});

test("a request's trace doesn't include the batches that were queued behind its own", async () => {
  const { link, clock, pass, finish } = await setUp();
  const storage = new AsyncLocalStorage<string>();
  const properties = { ...link.properties, canSendTraces: true };
  vi.spyOn(link, 'properties', 'get').mockReturnValue(properties);
  // Writing to a cell doesn't start a span, so the tracer only has to exist.
  const tracer = { start: vi.fn(), within: vi.fn(), fields: () => [] };
  const locks = await storage.run('connect', () => connect(link, { clock, tracer }));
  onTestFinished(() => finish(locks.close()).finally(() => storage.disable()));
  const contexts: unknown[] = [];
  link.inject(({ method }) => {
    if (method !== 'apply') return undefined;
    contexts.push(storage.getStore());
    return delay(500);
  });
  const write = (name: string) => storage.run(name, () => locks.cell(name).compareAndSet(0, ''));
  const first = write('first');
  await pass();
  await finish(Promise.all([first, write('second')]));
  expect(contexts).toEqual(['first', 'connect']);
});
