/** Tests how requests queue in a burst, with a manual clock and a database that only responds when it's told to. */
import { setImmediate as settle } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { DatabaseWaitOptions } from '../../model/jobs.ts';
import type { Host } from '../host.ts';
import { parseLimits } from '../limits.ts';
import type { Store } from './contract.ts';
import { remove, type Statement, select } from './statements.ts';
import { Tables } from './tables.ts';

const WRITE = remove('jobs', { where: { key: 'a' } });
const READ = select('jobs', { where: { key: 'a' } });

function setUp() {
  const clock = new ManualClock();
  const requests: { statement: Statement; respond(): void; fail(): void }[] = [];
  const store: Pick<Store, 'borrow'> = {
    borrow: (use) =>
      use(
        (statements) =>
          new Promise((resolve, reject) => {
            requests.push({
              statement: statements[0]!,
              respond: () => resolve(statements.map(() => clock.wall())),
              fail: () => reject(new HoldfastError('unavailable', 'The connection was lost.')),
            });
          }),
      ),
  };
  const tables = new Tables({ clock, namespace: '', requireStore: () => store } as unknown as Host);
  /** Counts the settled calls by outcome. */
  const ends: Record<string, number> = {};
  const count = (end: string) => {
    ends[end] = (ends[end] ?? 0) + 1;
  };
  return {
    clock,
    tables,
    requests,
    ends,
    async start(calls: number, options: DatabaseWaitOptions = {}, statement: Statement = WRITE) {
      for (let at = 0; at < calls; at++)
        tables.run([statement], parseLimits(options)).then(
          () => count('succeeded'),
          ({ code, outcome }) => count(`${code} ${outcome}`),
        );
      await settle();
    },
    /**
     * Advances time. Each second, the database applies the given action to the requests that it has
     * received.
     */
    async pass(seconds: number, action?: 'respond' | 'fail') {
      for (let second = 0; second < seconds; second++) {
        if (action) for (const request of requests.splice(0)) request[action]();
        await settle();
        await clock.advance(1_000);
        await settle();
      }
    },
  };
}

test("a burst of calls doesn't time out as long as the queue keeps moving", async () => {
  const { clock, requests, ends, start, pass } = setUp();
  await start(3_200);
  expect(requests).toHaveLength(32);
  await pass(100, 'respond');
  expect(ends).toEqual({ succeeded: 3_200 });
  expect(clock.pending).toBe(0);
});

test.each([
  ['stops responding', undefined],
  ['drops every connection', 'fail'],
] as const)('queued calls fail one minute after the database %s', async (_, action) => {
  const { ends, start, pass } = setUp();
  await start(1_000);
  await pass(5, 'respond');
  await pass(57, action);
  expect(ends).toEqual({ succeeded: 160 });
  await pass(4, action);
  const failed = (ends['unavailable unknown'] ?? 0) + (ends['unavailable rejected'] ?? 0);
  expect(failed).toBe(840);
});

test('a call whose own statement keeps failing gives up, even while other calls succeed', async () => {
  const { requests, ends, start, pass } = setUp();
  await start(1);
  for (let second = 0; second < 62; second++) {
    await start(1, {}, READ);
    for (const one of requests.splice(0)) one[one.statement === READ ? 'respond' : 'fail']();
    await pass(1);
  }
  expect(ends).toEqual({ succeeded: 62, 'unavailable unknown': 1 });
});

test('waitTimeout, a signal, and close each end a wait in the queue without sending anything', async () => {
  const { clock, tables, requests, ends, start, pass } = setUp();
  const abort = new AbortController();
  await start(200);
  await start(1, { waitTimeout: '2s' });
  await start(1, { signal: abort.signal });
  await pass(2, 'respond');
  abort.abort();
  await settle();
  expect(ends).toEqual({ succeeded: 64, 'deadline-exceeded rejected': 1, 'cancelled rejected': 1 });
  tables.close();
  await settle();
  expect(ends).toMatchObject({ 'closed unknown': 32, 'closed rejected': 104 });
  expect(requests).toHaveLength(32);
  expect(clock.pending).toBe(0);
});

test("a worker's statements don't wait behind a burst of calls", async () => {
  const { tables, requests, start } = setUp();
  await start(1_000);
  void tables.run([WRITE], {});
  void tables.send([WRITE]);
  await settle();
  expect(requests).toHaveLength(34);
});

test("a different statement doesn't wait behind a burst of identical ones", async () => {
  const { requests, start, pass } = setUp();
  await start(1_000);
  await start(1, {}, READ);
  await pass(1, 'respond');
  expect(requests.findIndex(({ statement }) => statement === READ)).toBe(1);
});

test('closing also closes the spare connection that was opened because the pool was full', async () => {
  const clock = new ManualClock();
  let connection: AbortSignal | undefined;
  const store: Pick<Store, 'borrow' | 'connect'> = {
    borrow: () => new Promise(() => {}),
    async connect(signal) {
      connection = signal;
      return async (statements) => statements.map(() => clock.wall());
    },
  };
  const host = {
    clock,
    namespace: '',
    requireStore: () => store,
    detach: (run: () => void) => run(),
  };
  const tables = new Tables(host as unknown as Host);
  await Promise.all([tables.send([WRITE]), clock.advance(250)]);
  expect(connection!.aborted).toBe(false);
  tables.close();
  expect(connection!.aborted).toBe(true);
});
