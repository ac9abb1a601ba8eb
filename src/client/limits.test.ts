/** Limits, outcomes, errors and logs of a client whose authority is slow or cannot be reached. */

import { setImmediate as nextTurn, setTimeout as pause } from 'node:timers/promises';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { KvWrapper } from '../../test/suites/kv/kv-wrapper.ts';
import { trackSettlement } from '../../test/suites/recipes/world.ts';
import { eventually, turn, within } from '../../test/support/waiting.ts';
import { onAbort } from '../base/abort.ts';
import { utf8 } from '../base/bytes.ts';
import { ManualClock } from '../base/clock.ts';
import type { Kv } from '../kv/contract.ts';
import { openMemoryKv } from '../kv/memory/kv.ts';
import { prefixRange } from '../kv/model/range.ts';
import type { HoldfastError } from '../model/errors.ts';
import type { AcquireOptions, WaitReport } from './acquire.ts';
import { Client, type ClientOptions } from './client.ts';
import type { Grant } from './grant.ts';

/** Does not answer while it is `silent`. Still applies the requests if `arrive` is set. */
class SilentEngine extends KvWrapper {
  silent: boolean | 'but reads' = false;
  arrive = false;
  override txn: Kv['txn'] = (...given) => this.#send(() => this.inner.txn(...given));
  override range: Kv['range'] = (...given) =>
    this.silent === true ? new Promise(() => {}) : this.inner.range(...given);
  override grantLease: Kv['grantLease'] = (...given) =>
    this.#send(() => this.inner.grantLease(...given));
  override keepAlive: Kv['keepAlive'] = (id) => this.#send(() => this.inner.keepAlive(id));
  override revokeLease: Kv['revokeLease'] = (id) => this.#send(() => this.inner.revokeLease(id));
  override async close(): Promise<void> {}

  #send<T>(request: () => Promise<T>): Promise<T> {
    if (!this.silent) return request();
    if (this.arrive) request().catch(() => {});
    return new Promise(() => {});
  }
}

const ALL = { key: Uint8Array.of(0), end: Uint8Array.of(0) };

async function setUp(options: ClientOptions = {}) {
  const engine = await openMemoryKv();
  onTestFinished(() => engine.close());
  const connection = new SilentEngine(engine);
  const connect = (holder: string, on: Kv = connection): Client => {
    const client = new Client(on, { ttl: 60_000, holder, ...options });
    onTestFinished(() => client.close());
    return client;
  };
  return { engine, connection, connect };
}

function errorOf(work: Promise<unknown>): Promise<HoldfastError> {
  return work.then(
    () => undefined as never,
    (thrown: HoldfastError) => thrown,
  );
}

describe('while no session can be opened', () => {
  it('`wait`, `signal`, `tryAcquire` and `close` end the call', async () => {
    const clock = new ManualClock();
    const { connection, connect } = await setUp({ clock });
    connection.silent = true;
    const hf = connect('a');
    /** Advances the clock until the call ends, and expects that to take less than `ms` plus one second. */
    const endAfter = async (ms: number, work: Promise<unknown>) => {
      const call = trackSettlement(work);
      const untilMs = clock.now() + ms + 1_000;
      await eventually(() => {
        clock.advance(50);
        return call.settled;
      }, 'the end');
      expect(clock.now()).toBeLessThan(untilMs);
      return call;
    };
    const unavailable = { error: { code: 'unavailable' } };
    const lock = hf.lock('a');
    expect(await endAfter(100, lock.acquire({ wait: 100 }))).toMatchObject(unavailable);
    expect(await endAfter(2_000, lock.tryAcquire())).toMatchObject(unavailable);
    const caller = new AbortController();
    const aborted = lock.acquire({ signal: caller.signal });
    caller.abort();
    expect(await endAfter(0, aborted)).toMatchObject({ error: { code: 'cancelled' } });
    const pending = errorOf(lock.acquire());
    expect(await endAfter(2_000, hf.close())).toMatchObject({ error: undefined });
    expect(await pending).toMatchObject({ code: 'closed' });
  });
});

/** Takes some time for each revocation. */
class SlowlyRevoking extends KvWrapper {
  revoked = false;
  override revokeLease: Kv['revokeLease'] = async (id) => {
    await pause(50);
    const header = await this.inner.revokeLease(id);
    this.revoked = true;
    return header;
  };
}

it('`close` frees what the client holds, and resolves, before the calls end', async () => {
  const { engine, connect } = await setUp({ ttl: '5m' });
  const slow = new SlowlyRevoking(engine);
  const hf = connect('a', slow);
  await hf.lock('held').acquire();
  await hf.barrier('held').hold();
  const work = (grant: Grant): Promise<void> =>
    new Promise((_resolve, reject) => onAbort(grant.signal, () => reject(grant.signal.reason)));
  const calls: Record<string, Promise<unknown>> = {
    run: hf.lock('run').run(work),
    waiting: hf.lock('held').acquire(),
    limited: hf.lock('held').acquire({ wait: '5m' }),
    barrier: hf.barrier('held').wait(),
  };
  await eventually(async () => (await hf.lock('held').inspect()).waiters.length === 2, 'the line');
  let isClosed = false;
  const closing = Promise.all([hf.close()]).then(() => {
    isClosed = true;
  });
  calls.late = hf.lock('late').acquire();
  const ends = Object.entries(calls).map(async ([name, call]) => {
    await expect(call).rejects.toThrow();
    return [name, slow.revoked, isClosed];
  });
  expect(await Promise.all(ends)).toEqual(Object.keys(calls).map((name) => [name, true, true]));
  await closing;
});

it.each([
  ['observers of an election', (hf: Client) => hf.election('a').observe()],
  ['events of a group', (hf: Client) => hf.group('a').events()],
  ['changes of a view', (hf: Client) => hf.view('a').changes()],
])('%s end without an error when the client closes', async (_name, read) => {
  const engine = await openMemoryKv();
  const hf = new Client(engine, {}, { ownsEngine: true });
  await hf.group('a').join();
  await hf.cell('a').compareAndSet(0, '1');
  const [waiting, busy] = [read(hf), read(hf)];
  await Promise.all([waiting.next(), busy.next()]);
  const isAtEnd = readToEnd(waiting);
  await hf.close();
  await isAtEnd;
  await readToEnd(busy);
});

async function readToEnd(items: AsyncGenerator<unknown>): Promise<void> {
  while (!(await items.next()).done);
}

it('an addition in flight when its session is lost has an unknown outcome', async () => {
  const [authorityClock, clock] = [new ManualClock(), new ManualClock()];
  const engine = await openMemoryKv({ clock: authorityClock });
  const connection = new SilentEngine(engine);
  const hf = new Client(connection, { clock, ttl: 10_000 });
  onTestFinished(() => hf.close().then(() => engine.close()));
  await hf.counter('c').add(1);
  const { id } = await hf.session();
  connection.silent = 'but reads';
  connection.arrive = true;
  const adding = trackSettlement(hf.counter('c').add(1));
  await eventually(async () => (await hf.counter('c').get()) === 2n, 'the addition');
  connection.arrive = false;
  // The process is suspended, so the session ends before the request is repeated.
  clock.skip(20_000);
  clock.advance(1);
  const isOver = (): Promise<boolean> => {
    authorityClock.advance(500);
    return engine.leaseInfo(id).then(
      () => false,
      () => true,
    );
  };
  await eventually(isOver, 'the lease to end');
  connection.silent = false;
  await eventually(() => {
    clock.advance(500);
    return adding.settled;
  }, 'the end of the call');
  expect(adding.error).toMatchObject({ code: 'session-lost', outcome: 'unknown' });
  expect(await hf.counter('c').get()).toBe(2n);
});

it('an aborted request that was applied is not reported as rejected', async () => {
  // On a clock that stands still, the wait for a confirmation does not time out.
  const { connect } = await setUp({ clock: new ManualClock() });
  const hf = connect('a');
  await hf.session();
  for (let i = 0; i < 50; i++) {
    const controller = new AbortController();
    const before = await hf.counter('c').get();
    const adding = hf.counter('c').add(1, { signal: controller.signal });
    for (let turn = 0; turn < i; turn++) await Promise.resolve();
    controller.abort();
    const added = await adding.then(
      () => 1n,
      (error: HoldfastError) => {
        expect(error.outcome).toBe('rejected');
        return 0n;
      },
    );
    expect((await hf.counter('c').get()) - before).toBe(added);
  }
});

it('aborted acquires leave no claims behind', async () => {
  const { engine, connect } = await setUp();
  const hf = connect('a');
  await hf.session();
  for (let i = 0; i < 60; i++) {
    const controller = new AbortController();
    const { signal } = controller;
    const calls = [
      hf.semaphore('s', 3).acquire({ signal }),
      hf.election('e').campaign({ signal }),
      hf.lock('l').acquire({ signal }),
    ].map((call) => call.then((grant) => grant.release()).catch(() => {}));
    for (let turn = 0; turn < i; turn++) await Promise.resolve();
    controller.abort();
    await Promise.all(calls);
  }
  const { kvs } = await engine.range({ key: Uint8Array.of(0), end: Uint8Array.of(0) });
  const left = kvs.map(({ key }) => new TextDecoder().decode(key));
  expect(left.filter((key) => !/^\.holdfast\/(authority$|attempt\/)/.test(key))).toEqual([]);
});

describe('a client', () => {
  it('reports to `onWait` of each recipe which holder it waits for', async () => {
    const engine = await openMemoryKv();
    onTestFinished(() => engine.close());
    const [holder, hf] = ['holder', 'waiter'].map((name) => {
      const client = new Client(engine, { holder: name });
      onTestFinished(() => client.close());
      return client;
    });
    const calls = (client: Client): Record<string, (options?: AcquireOptions) => unknown> => ({
      lock: (options) => client.lock('l').acquire(options),
      'several locks': (options) => client.locks(['a', 'b']).acquire(options),
      'read-write lock': (options) => client.readWriteLock('rw').acquire('write', options),
      semaphore: (options) => client.semaphore('s', 1).acquire(options),
    });
    for (const acquire of Object.values(calls(holder!))) await acquire();
    for (const [recipe, acquire] of Object.entries(calls(hf!))) {
      for (const ahead of [1, 2]) {
        const report = new Promise<WaitReport>((onWait) => {
          Promise.resolve(acquire({ onWait })).catch(() => {});
        });
        const expected = { holder: { holder: 'holder', heldSinceMs: expect.any(Number) }, ahead };
        expect(await within(report, recipe), recipe).toMatchObject(expected);
      }
    }
  });

  it('names the holder in the error and in its log', async () => {
    const lines: [string, string][] = [];
    const log = (level: string, message: string): unknown => lines.push([level, message]);
    const clock = new ManualClock();
    const { connect } = await setUp({ log, clock });
    const grant = await connect('holder').lock('a').acquire();
    const waiting = errorOf(connect('b').lock('a').acquire({ wait: 3_000 }));
    const isLogged = (): boolean => {
      clock.advance(10);
      return lines.some(([, message]) => message.startsWith('waiting for'));
    };
    await eventually(isLogged, 'the log');
    clock.advance(3_000);
    const error = await waiting;
    expect(error.details).toMatchObject({ holder: 'holder', sinceMs: expect.any(Number) });
    expect(JSON.parse(JSON.stringify(error))).toMatchObject({
      code: 'not-acquired',
      holder: 'holder',
    });
    expect(JSON.parse(JSON.stringify({ grant })).grant.token).toBe(grant.token);
    expect(
      lines.some(([, message]) =>
        /waiting for "a", behind holder since .*, a task of this same process/.test(message),
      ),
    ).toBe(true);
  });

  /** Two holders, two waiters for each, and 15 s. */
  async function waitLong(options: ClientOptions, Class = Client): Promise<void> {
    const clock = new ManualClock();
    const hf = new Class(
      await openMemoryKv({ clock }),
      { clock, holder: 'h', ttl: '5m', ...options },
      { ownsEngine: true },
    );
    await hf.lock('a').acquire();
    await hf.election('e').campaign();
    const waits = [1, 2].flatMap(() => [hf.election('e').campaign(), hf.lock('a').acquire()]);
    for (const wait of waits) wait.catch(() => {});
    const isWaiting = async (): Promise<boolean> =>
      (await hf.lock('a').inspect()).waiters.length === 2 &&
      (await hf.engine.range(prefixRange(utf8('e/')))).count === 3;
    await eventually(isWaiting, 'the waiters');
    for (let second = 0; second < 15; second++) {
      clock.advance(1_000);
      await hf.engine.range(ALL);
    }
    await hf.close();
  }

  it('warns once for all clients without a log of a long wait, and not of candidates', async () => {
    const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {});
    onTestFinished(() => warn.mockRestore());
    // An earlier test may have caused the one warning of this process.
    vi.resetModules();
    const fresh = await import('./client.ts');
    await waitLong({}, fresh.Client);
    await waitLong({}, fresh.Client);
    const text = expect.stringMatching(/^waiting for "a", behind h since/);
    expect(warn.mock.calls).toEqual([[text, 'HoldfastWarning']]);
  });

  it('leaves no timer for its log behind after a wait', async () => {
    const clock = new ManualClock();
    const { engine, connect } = await setUp({ clock, log: () => {} });
    const lock = connect('h', engine).lock('a');
    const holder = await lock.acquire();
    // The first requests of the session have time limits, too.
    await turn();
    const timers = clock.pending;
    const onWait = vi.fn();
    const waiting = lock.acquire({ onWait });
    await eventually(() => onWait.mock.calls.length > 0, 'the wait');
    await holder.release();
    await waiting;
    expect(clock.pending).toBe(timers);
  });

  it('logs each wait once, and which candidate is before the own one', async () => {
    const lines: string[] = [];
    await waitLong({ log: (_level, message) => lines.push(message) });
    expect(lines.filter((line) => line.startsWith('waiting for'))).toHaveLength(4);
    expect(lines).toContainEqual(expect.stringMatching(/^waiting for "e", behind h since/));
  });

  it('logs the holder of a permit for which it waits', async () => {
    const clock = new ManualClock();
    const lines: string[] = [];
    const options = { clock, holder: 'h', log: (_level: string, text: string) => lines.push(text) };
    const engine = await openMemoryKv({ clock });
    const hf = new Client(engine, { ...options, ttl: 60_000 }, { ownsEngine: true });
    onTestFinished(() => hf.close());
    await hf.semaphore('s', 1).acquire();
    const reports: unknown[] = [];
    hf.semaphore('s', 1)
      .acquire({ onWait: (report) => reports.push(report) })
      .catch(() => {});
    await eventually(() => reports.length > 0, 'the wait');
    clock.advance(2_000);
    await eventually(() => lines.length > 0, 'the log');
    expect(lines).toEqual([expect.stringMatching(/^waiting for "s", behind h since/)]);
  });

  it('accepts a logger with a method for each level', async () => {
    const lines: unknown[] = [];
    const log = (fields: object, message: string): unknown => lines.push([fields, message]);
    const clock = new ManualClock();
    const { engine, connect } = await setUp({
      clock,
      log: { debug: log, info: log, warn: log, error: log },
    });
    const session = await connect('a').session();
    await engine.revokeLease(session.id);
    await eventually(() => {
      clock.advance(5_000);
      return !session.alive;
    }, 'the loss');
    expect(lines).toContainEqual([{ reason: 'revoked' }, expect.stringContaining('gone')]);
  });

  it('ignores errors of its listeners', async () => {
    const clock = new ManualClock();
    const { engine, connect } = await setUp({ clock });
    const session = await connect('a').session();
    const afterTime = (condition: () => boolean) => () => {
      clock.advance(5_000);
      return condition();
    };
    const broken = (): never => {
      throw new Error('a broken listener');
    };
    session.onRenewal(broken);
    session.onLoss(broken);
    let renewals = 0;
    session.onRenewal(() => renewals++);
    await eventually(
      afterTime(() => renewals > 2),
      'renewals',
    );
    expect(session.alive).toBe(true);
    await engine.revokeLease(session.id);
    await eventually(
      afterTime(() => session.signal.aborted),
      'the signal',
    );
  });

  it('causes no warning about leaks when many calls share one signal', async () => {
    const warnings: Error[] = [];
    const listen = (warning: Error): unknown => warnings.push(warning);
    process.on('warning', listen);
    onTestFinished(() => void process.off('warning', listen));
    const { connect } = await setUp();
    const hf = connect('a');
    const { signal } = new AbortController();
    await Promise.all(
      Array.from({ length: 30 }, (_, i) => hf.lock(`l${i % 3}`).run(() => {}, { signal })),
    );
    await nextTurn();
    expect(warnings).toEqual([]);
  });

  it('passes the signal of `run` on to the work', async () => {
    const { connect } = await setUp();
    const controller = new AbortController();
    const work = connect('a')
      .lock('a')
      .run(
        ({ signal }) => {
          controller.abort(new Error('enough'));
          return [signal.aborted, String(signal.reason)];
        },
        { signal: controller.signal },
      );
    expect(await work).toEqual([true, 'Error: enough']);
  });
});

it('a view of everything catches up, and transactions use the namespace', async () => {
  const { connect } = await setUp({ namespace: 'app/' });
  const hf = connect('a');
  await hf.transact((transaction) => transaction.put('x', '1'));
  expect((await hf.cell('x').get())?.revision).toBeGreaterThan(0);
  const plain = new Client(hf.engine, {});
  onTestFinished(() => plain.close());
  const view = plain.view('');
  onTestFinished(() => view.close());
  await view.refresh();
  expect(view.get('app/x')).toBeDefined();
});

describe('when `AbortSignal.timeout` ends the wait for another holder, the error is that of `wait`', () => {
  const calls: Record<string, (hf: Client, options: AcquireOptions) => Promise<unknown>> = {
    lock: (hf, options) => hf.lock('a').acquire(options),
    'several locks': (hf, options) => hf.locks(['a', 'b']).acquire(options),
    permit: (hf, options) => hf.semaphore('a', 1).acquire(options),
  };

  it.each(Object.entries(calls))('%s', async (_, acquire) => {
    const { connect } = await setUp();
    await acquire(connect('holder'), {});
    const controller = new AbortController();
    const onWait = (): void => controller.abort(new DOMException('late', 'TimeoutError'));
    const { signal } = controller;
    await expect(acquire(connect('a'), { signal, onWait })).rejects.toMatchObject({
      code: 'not-acquired',
      details: { holder: 'holder' },
    });
  });
});

it('a call that was not awaited before `close` names its lock', async () => {
  const { connect } = await setUp();
  const hf = connect('a');
  const running = hf.lock('orders/42').run(() => {});
  const failed = expect(running).rejects.toMatchObject({
    code: 'closed',
    message: expect.stringMatching(/"orders\/42".*`await`/),
  });
  await hf.close();
  await failed;
});
