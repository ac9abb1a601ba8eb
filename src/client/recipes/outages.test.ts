/** Calls that lose the authority after their first requests. */
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { faultyKv } from '../../../test/suites/kv/faults.ts';
import { KvWrapper } from '../../../test/suites/kv/kv-wrapper.ts';
import { delayAnswer, failWith, onMethod } from '../../../test/suites/kv/verdicts.ts';
import { trackSettlement } from '../../../test/suites/recipes/world.ts';
import { eventually, turn, within } from '../../../test/support/waiting.ts';
import { ManualClock } from '../../base/clock.ts';
import type { Kv } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import type { RangeRequest, TxnRequest } from '../../kv/model/transaction.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { AcquireOptions } from '../acquire.ts';
import { Client } from '../client.ts';
import type { Grant } from '../grant.ts';
import type { WaitOptions } from '../limits.ts';

/** `silence`: the request is lost. */
type Fault = HoldfastError | 'silence' | undefined;

class Faulty extends KvWrapper {
  fault: (request: TxnRequest | RangeRequest) => Fault = () => undefined;

  override txn: Kv['txn'] = (...given) =>
    this.#send(this.fault(given[0]), () => this.inner.txn(...given));
  override range: Kv['range'] = (...given) =>
    this.#send(this.fault(given[0]), () => this.inner.range(...given));

  #send<T>(fault: Fault, request: () => Promise<T>): Promise<T> {
    if (!fault) return request();
    return fault === 'silence' ? new Promise(() => {}) : Promise.reject(fault);
  }
}

let engine: Kv;
let connection: Faulty;
beforeEach(async () => {
  engine = await openMemoryKv();
  onTestFinished(() => engine.close());
  connection = new Faulty(engine);
});

function connect(holder: string, on: Kv = engine): Client {
  const client = new Client(on, { holder, ttl: 60_000 });
  onTestFinished(() => client.close());
  return client;
}

/** Requests from number `from` on get no answer. */
function silentFrom(from: number): () => Fault {
  let count = 0;
  return () => (count++ < from ? undefined : 'silence');
}

describe('a call ends within its limits', () => {
  const { signal } = new AbortController();
  const limits = { wait: 100, signal };
  const calls = {
    'for a lock beside locks below its name': (hf: Client) => hf.lock('a').acquire(limits),
    'for several locks': (hf: Client) => hf.locks(['a', 'z']).acquire(limits),
    'for a lock that is only tried': (hf: Client) =>
      hf.lock('a').tryAcquire({ signal: AbortSignal.timeout(100) }),
    'for several locks that are only tried': (hf: Client) =>
      hf.locks(['a', 'z']).tryAcquire({ signal: AbortSignal.timeout(100) }),
    'for a candidate': (hf: Client) => hf.election('e').campaign(limits),
  };

  it.each(Object.entries(calls))('%s', async (_, call) => {
    const other = connect('other');
    for (let i = 0; i < 9; i++) await other.lock(`a/${i}`).acquire();
    await other.election('e').campaign();
    void other
      .election('e')
      .campaign()
      .catch(() => {});
    for (let answered = 1; answered < 5; answered++) {
      const hf = connect('a', connection);
      connection.fault = () => undefined;
      await hf.session();
      connection.fault = silentFrom(answered);
      const done = call(hf).then(
        (grant) => grant?.release().catch(() => {}),
        () => {},
      );
      await within(done, `the call with ${answered} answers`, 2_000);
    }
  });
});

describe('a release without an answer ends after 2 s, and the session continues with it', () => {
  const grants: Record<string, (hf: Client) => Promise<Grant>> = {
    'of a lock': (hf) => hf.lock('a').acquire(),
    'of several locks': (hf) => hf.locks(['a', 'b']).acquire(),
    'of a permit': (hf) => hf.semaphore('a', 2).acquire(),
    'of a leadership': (hf) => hf.election('a').campaign(),
    'of a membership': (hf) => hf.group('a').join(),
  };

  it.each(Object.entries(grants))('%s', async (_, take) => {
    const clock = new ManualClock();
    const hf = new Client(connection, { clock, ttl: 60_000 });
    onTestFinished(() => hf.close());
    const grant = await take(hf);
    connection.fault = () => 'silence';
    const releasing = trackSettlement(grant.release());
    clock.advance(1_900);
    await turn();
    expect(releasing.settled).toBe(false);
    const afterTime = (condition: () => boolean | Promise<boolean>) => () => {
      clock.advance(500);
      return condition();
    };
    await eventually(
      afterTime(() => releasing.settled),
      'the end',
    );
    expect([releasing.error, clock.now() < 5_000]).toEqual([undefined, true]);
    connection.fault = () => undefined;
    const isDeleted = async () => (await engine.range({ key: grant.key })).count === 0;
    await eventually(afterTime(isDeleted), 'the deletion');
    expect(grant.session.alive).toBe(true);
  });
});

describe('a call that may not wait and gets no answer in time', () => {
  const calls: Record<string, (hf: Client) => Promise<unknown>> = {
    'for a lock': (hf) => hf.lock('a').tryAcquire(),
    'for several locks': (hf) => hf.locks(['a', 'b']).tryAcquire(),
    'for a read-write lock': (hf) => hf.readWriteLock('a').tryAcquire('write'),
    'for a permit': (hf) => hf.semaphore('a', 1).tryAcquire(),
  };

  /** The first request is lost, and the authority answers again when the time is over. */
  async function callLate(call: (hf: Client) => Promise<unknown>): Promise<unknown> {
    const clock = new ManualClock();
    const hf = new Client(connection, { clock, ttl: 60_000 });
    onTestFinished(() => hf.close());
    await hf.session();
    let isLost = false;
    connection.fault = () => {
      isLost = true;
      return 'silence';
    };
    const calling = call(hf);
    await eventually(() => isLost, 'the request');
    connection.fault = () => undefined;
    clock.advance(2_000);
    return await calling;
  }

  it.each(Object.entries(calls))('%s returns undefined if it is taken', async (_, call) => {
    const other = connect('other');
    await other.lock('a').acquire();
    await other.readWriteLock('a').acquire('read');
    await other.semaphore('a', 1).acquire();
    expect(await callLate(call)).toBeUndefined();
  });

  it.each(Object.entries(calls))('%s fails if it is free', async (_, call) => {
    await expect(callLate(call)).rejects.toMatchObject({ code: 'unavailable' });
  });
});

describe('a call that ends after the process was suspended past its deadline', () => {
  const calls: Record<string, (hf: Client, options: WaitOptions) => Promise<unknown>> = {
    'to join a group': (hf, options) => hf.group('g').join(options),
    'to acquire a lock': (hf, options) => hf.lock('a').acquire(options),
    'to acquire a permit': (hf, options) => hf.semaphore('s', 2).acquire(options),
  };

  it.each(Object.entries(calls))('%s has an unknown outcome', async (_, call) => {
    const clock = new ManualClock();
    const faulty = faultyKv(engine, { clock });
    const hf = new Client(faulty, { clock, ttl: 10_000 });
    onTestFinished(() => hf.close());
    await hf.session();
    const unanswered = faulty.inject(onMethod('txn', delayAnswer(3_600_000)));
    const controller = new AbortController();
    const calling = trackSettlement(call(hf, { signal: controller.signal }));
    await eventually(() => unanswered.hits > 0, 'the request');
    clock.skip(9_700);
    controller.abort();
    await eventually(() => calling.settled, 'the end');
    expect(calling.error).toMatchObject({ code: 'cancelled', outcome: 'unknown' });
  });

  describe.each(Object.entries(calls))('%s, with a write that was answered,', (_, call) => {
    it.each([
      { how: 'an abort', end: (_: ManualClock, caller: AbortController) => caller.abort() },
      { how: 'its time limit', end: (clock: ManualClock) => clock.advance(60_000) },
    ])('has an unknown outcome after $how', async ({ end }) => {
      const clock = new ManualClock();
      const hf = new Client(connection, { clock, ttl: 10_000 });
      onTestFinished(() => hf.close());
      await hf.session();
      let isOpening = false;
      connection.grantLease = () => {
        isOpening = true;
        return new Promise(() => {});
      };
      connection.txn = async (...given) => {
        const answer = await engine.txn(...given);
        clock.skip(9_700);
        return answer;
      };
      const caller = new AbortController();
      const calling = trackSettlement(call(hf, { signal: caller.signal, wait: 60_000 }));
      await eventually(() => isOpening, 'the next session');
      end(clock, caller);
      await eventually(() => calling.settled, 'the end');
      expect(calling.error).toMatchObject({ outcome: 'unknown' });
    });
  });
});

describe('a call whose limit ends it in an outage that is longer than the TTL', () => {
  const limit = { wait: 20_000 };
  const calls: Record<string, (hf: Client) => Promise<unknown>> = {
    'to write a cell': (hf) => hf.cell('x').compareAndSet(0, 'a', limit),
    'to apply a transaction': (hf) => hf.transact((one) => one.put('x', 'a'), limit),
    'to hold a barrier': (hf) => hf.barrier('b').hold(limit),
    'to join a group': (hf) => hf.group('g').join(limit),
    'to acquire a lock': (hf) => hf.lock('a').acquire(limit),
  };

  it.each(Object.entries(calls))('%s fails with `unavailable`', async (_, call) => {
    const clock = new ManualClock();
    const faulty = faultyKv(engine, { clock });
    const hf = new Client(faulty, { clock, ttl: 10_000 });
    onTestFinished(() => hf.close());
    const session = await hf.session();
    const outage = faulty.inject(() => delayAnswer(3_600_000));
    const calling = trackSettlement(call(hf));
    await eventually(() => {
      clock.advance(500);
      return calling.settled;
    }, 'the end');
    outage.uninstall();
    expect(session.lossReason).toBe('unreachable');
    expect(calling.error).toMatchObject({ code: 'unavailable', outcome: 'unknown' });
  });
});

describe('a waiting call whose end is not confirmed has an unknown outcome', () => {
  const calls: Record<string, (hf: Client, options?: AcquireOptions) => Promise<unknown>> = {
    'for a lock': (hf, options) => hf.lock('a').acquire(options),
    'for a permit': (hf, options) => hf.semaphore('a', 1).acquire(options),
  };

  /** Starts a call. Once the call waits, silences the authority and calls `end`. Returns the error of the call. */
  async function errorOf(
    call: (onWait: () => void) => Promise<unknown>,
    end: () => unknown,
  ): Promise<unknown> {
    let calling: Promise<unknown> | undefined;
    await new Promise<void>((resolve) => {
      calling = call(resolve).catch((error: unknown) => error);
    });
    connection.fault = () => 'silence';
    await end();
    return await within(calling!, 'the end');
  }

  it.each(Object.entries(calls))('%s: after an abort', async (_, acquire) => {
    await acquire(connect('other'));
    const hf = connect('a', connection);
    const controller = new AbortController();
    const { signal } = controller;
    const waiting = (onWait: () => void) => acquire(hf, { signal, onWait });
    const error = await errorOf(waiting, () => controller.abort());
    expect(error).toMatchObject({ code: 'cancelled', outcome: 'unknown' });
  });

  it('for several locks: after a forced release', async () => {
    const [other, hf] = [connect('other'), connect('a', connection)];
    await other.lock('a').acquire();
    const error = await errorOf(
      (onWait) => hf.locks(['a', 'b']).acquire({ onWait }),
      () => other.lock('b').forceRelease({ reason: 'a test' }),
    );
    expect(error).toMatchObject({ code: 'grant-lost', outcome: 'unknown' });
  });
});

it('a call that waits for a holder pauses after each watch that fails', async () => {
  const lossy = faultyKv(engine);
  const failure = lossy.inject(onMethod('watch', failWith('unavailable')));
  const clock = new ManualClock();
  const hf = new Client(lossy, { clock, ttl: 60_000 });
  onTestFinished(() => hf.close());
  await connect('b').lock('x').acquire();
  hf.lock('x')
    .acquire()
    .catch(() => {});
  for (let i = 0; i < 100; i++) await turn();
  expect(failure.hits).toBeGreaterThan(0);
  expect(failure.hits).toBeLessThan(5);
});

describe('the leader in a later era', () => {
  beforeEach(() => engine.raiseEra(1));

  it('is observed even if a read fails', async () => {
    const leader = await connect('b').election('e').campaign({ value: 'one' });
    const seen: (string | undefined)[] = [];
    const controller = new AbortController();
    const observe = async (): Promise<void> => {
      const { signal } = controller;
      for await (const found of connect('a', connection).election('e').observe({ signal })) {
        seen.push(found?.text);
      }
    };
    const observing = observe();
    await eventually(() => seen.length === 1, 'the first value');
    let failures = 2;
    connection.fault = () =>
      failures-- > 0 ? new HoldfastError('unavailable', 'away') : undefined;
    await leader.proclaim('two');
    await eventually(() => seen.length === 2, 'the second value');
    connection.fault = () => 'silence';
    await leader.proclaim('three');
    controller.abort();
    await within(observing, 'the end');
    expect(seen).toEqual(['one', 'two']);
  });

  it('is read within the limits of the call', async () => {
    await connect('b').election('e').campaign();
    connection.fault = silentFrom(1);
    const reading = connect('a', connection).election('e').leader({ wait: 100 });
    await expect(within(reading, 'the end', 2_000)).rejects.toMatchObject({ code: 'unavailable' });
  });
});

describe('changing a published value', () => {
  const calls = {
    'a proclamation': async (hf: Client) => {
      const leader = await hf.election('e').campaign();
      return (options?: WaitOptions) => leader.proclaim('x', options);
    },
    'the value of a member': async (hf: Client) => {
      const member = await hf.group('g').join();
      return (options?: WaitOptions) => member.update('x', options);
    },
  };

  it.each(Object.entries(calls))(
    '%s ends with its limits, and when the client closes',
    async (_, start) => {
      const hf = connect('a', connection);
      const tell = await start(hf);
      connection.fault = () => new HoldfastError('unavailable', 'away', { outcome: 'unknown' });
      const telling = tell();
      telling.catch(() => {});
      const error = { code: 'unavailable', outcome: 'unknown' };
      await expect(within(tell({ wait: 50 }), 'the limit', 2_000)).rejects.toMatchObject(error);
      await hf.close();
      await expect(within(telling, 'the end', 2_000)).rejects.toMatchObject({ outcome: 'unknown' });
    },
  );
});
