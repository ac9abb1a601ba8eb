/** Background work of a client must not stay in the trace, or in the transaction, of the request that has started it. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { expect, onTestFinished, test } from 'vitest';
import { setUp, TTL_MS } from '../../../../test/support/clients.ts';
import { inBackground } from '../base/clock.ts';
import { captureContexts } from '../base/node/async-context.ts';
import { type Client, connect } from './client.ts';

/** Records the context of each call to the engine, and of each timer that is set. */
async function observe() {
  const { link, clock, pass, finish } = await setUp();
  const storage = new AsyncLocalStorage<string>();
  const calls = new Set<string>();
  const timers = new Set<{ readonly context: string | undefined }>();
  // Like a real timer, it fires in the context in which it was set.
  const wakeAt = (atMs: number, wake: () => void) => {
    const [timer, resume] = [{ context: storage.getStore() }, captureContexts()];
    timers.add(timer);
    const cancel = clock.wakeAt(atMs, () => timers.delete(timer) && resume(wake));
    return () => timers.delete(timer) && cancel();
  };
  await pass(TTL_MS);
  link.inject(({ method }) => void calls.add(`${method} in ${storage.getStore()}`));
  const options = { clock: { ...inBackground(clock), wakeAt }, log: () => {} };
  const hf = await storage.run('connect', () => connect(link, options));
  onTestFinished(() => finish(hf.close()).finally(() => storage.disable()));
  return { hf, storage, calls, timers, pass, finish };
}

const REQUESTS: Record<string, (hf: Client) => unknown> = {
  'takes a lock': (hf) => hf.lock('a').acquire(),
  'waits for a lock': async (hf) => {
    await hf.lock('a').cooldown('1s');
    await hf.lock('a').run(() => {});
  },
  'is refused by a guard': (hf) => hf.reportRefusal({ guard: 'file', resource: 'a', token: 1 }),
  'opens a view': (hf) => hf.view('a/').ready(),
  'defines a schedule': (hf) => hf.schedule('s', '0 0 1 1 *', () => {}),
};

test.each(Object.entries(REQUESTS))(
  'no timer and no call to the engine keeps the context of a request that %s',
  async (_, request) => {
    const { hf, storage, calls, timers, pass, finish } = await observe();
    await finish(storage.run('request', async () => await request(hf)));
    expect([...timers].filter(({ context }) => context !== 'connect')).toEqual([]);
    await pass(2 * TTL_MS);
    expect(calls.size).toBeGreaterThan(0);
    expect([...calls].filter((call) => !call.endsWith('in connect'))).toEqual([]);
  },
);

test('work runs in the context of its caller, also after a wait and in a shared batch', async () => {
  const { hf, storage, finish } = await observe();
  const callers = ['first', 'second', 'third'];
  const runs = callers.map((caller) =>
    storage.run(caller, () => hf.lock('a').run(() => storage.getStore())),
  );
  expect(await finish(Promise.all(runs))).toEqual(callers);
});
