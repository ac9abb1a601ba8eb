import { once } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { KvWrapper } from '../../../test/suites/kv/kv-wrapper.ts';
import { text } from '../../base/bytes.ts';
import { ManualClock, sleep } from '../../base/clock.ts';
import { deferred } from '../../base/deferred.ts';
import type { CallOptions, Kv } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import type { TxnRequest, TxnResult } from '../../kv/model/transaction.ts';
import { Client } from '../client.ts';
import type { Leadership } from './election.ts';

let engine: Kv;
beforeEach(async () => {
  engine = await openMemoryKv();
  onTestFinished(() => engine.close());
});

function connect(holder: string, on: Kv = engine): Client {
  const client = new Client(on, { holder });
  onTestFinished(() => client.close());
  return client;
}

it('a deleted permit is lost, also if another task of the client has taken its slot', async () => {
  await using hf = new Client(engine, { ttl: '3s' });
  const first = await hf.semaphore('s', 1).acquire();
  await engine.txn({ success: [{ type: 'delete', key: first.key }] });
  const second = await hf.semaphore('s', 1).acquire();
  await expect.poll(() => first.lossReason, { timeout: 10_000 }).toBe('broken');
  expect((await engine.range({ key: second.key })).count).toBe(1);
});

it('a nested lock waits behind a claim on both locks until that claim gives up', async () => {
  const [one, other] = [connect('one'), connect('other')];
  const waitersOf = async (name: string) => (await one.lock(name).inspect()).waiters.length;
  const giveUp = new AbortController();
  await using _outer = await one.lock('a').acquire();
  const both = other.locks(['a', 'b']).acquire({ signal: giveUp.signal });
  await expect.poll(() => waitersOf('a')).toBe(1);
  const inner = one.lock('b').acquire();
  await expect.poll(() => waitersOf('b')).toBeGreaterThan(0);
  expect(await Promise.race([inner, pause(50)])).toBeUndefined();
  giveUp.abort();
  await expect(both).rejects.toMatchObject({ code: 'cancelled' });
  expect((await inner).held).toBe(true);
});

it.each([
  { waiters: 0, holder: 'holder' },
  { waiters: 1, holder: undefined },
])(
  'with a slow authority, `not-acquired` names no waiter as the holder: $waiters',
  async ({ waiters, holder }) => {
    await connect('holder').lock('x').acquire();
    if (waiters > 0)
      connect('waiter')
        .lock('x')
        .acquire()
        .catch(() => {});
    await expect
      .poll(async () => (await connect('a').lock('x').inspect()).waiters.length)
      .toBe(waiters);
    const slow = new KvWrapper(engine);
    const [timeout, answers] = [new AbortController(), deferred<void>()];
    const onWait = (): void => {
      slow.txn = (request) => answers.promise.then(() => engine.txn(request));
      timeout.abort(new DOMException('too late', 'TimeoutError'));
    };
    const acquiring = connect('late', slow).lock('x').acquire({ signal: timeout.signal, onWait });
    const error = await acquiring.catch((reason) => reason);
    answers.resolve();
    expect([error.code, error.details.holder]).toEqual(['not-acquired', holder]);
  },
);

it('an update that arrives while a member leaves does not bring it back', async () => {
  const slow = new KvWrapper(engine);
  const member = await connect('a', slow).group('g').join({ value: 'first' });
  const [updated, marked] = [deferred<void>(), deferred<void>()];
  slow.txn = async (request, options) => {
    const [first] = request.success ?? [];
    const isUpdate = request.success?.some(
      (one) => one.type === 'put' && text(one.value!).includes('second'),
    );
    if (isUpdate) await marked.promise;
    if (first?.type === 'delete') {
      marked.resolve();
      await updated.promise;
    }
    return await engine.txn(request, options);
  };
  const updating = member.update('second').catch((error) => error.code);
  const leaving = member.leave();
  const outcome = await updating;
  const members = await connect('b').group('g').members();
  updated.resolve();
  await leaving;
  expect([outcome, members]).toEqual(['grant-lost', []]);
});

it('a slow answer to a renewal does not count as lag of the event loop', async () => {
  const clock = new ManualClock();
  const slow = new KvWrapper(engine);
  slow.keepAlive = (id) => sleep(clock, 1_500).then(() => engine.keepAlive(id));
  await using hf = new Client(slow, { clock, health: { loopLag: '200ms' } });
  const session = await hf.session();
  session.renewOften();
  for (let ms = 0; ms < 5_000; ms += 100) {
    await pause(0);
    clock.advance(100);
    expect(session.isUnhealthy).toBe(false);
  }
});

it('a renewal that is due later than `loopLag` makes the session unhealthy', async () => {
  const clock = new ManualClock();
  await using hf = new Client(engine, { clock, health: { loopLag: '200ms' } });
  const session = await hf.session();
  clock.skip(4_000);
  clock.advance(0);
  expect(session.isUnhealthy).toBe(true);
});

it('a wait goes on when `onWait` rejects', async () => {
  const held = await connect('a').lock('x').acquire();
  const onWait = async (): Promise<void> => {
    await held.release();
    throw new Error('the listener failed');
  };
  expect((await connect('b').lock('x').acquire({ onWait })).held).toBe(true);
  // The test runner fails for an unhandled rejection.
  await pause(10);
});

it('a call that holds a permit may wait for another one behind other waiters', async () => {
  const semaphore = connect('a').semaphore('x', 2);
  const other = await semaphore.acquire();
  const [ahead, behind] = [deferred<void>(), deferred<void>()];
  const outer = semaphore.run(async (within) => {
    await ahead.promise;
    await semaphore.run(() => {}, { within, onWait: () => behind.resolve() });
  });
  await pause(10);
  const waiter = semaphore.run(() => {}, { onWait: () => ahead.resolve() });
  await Promise.race([behind.promise, outer]);
  await other.release();
  await Promise.all([outer, waiter]);
});

describe('an election', () => {
  it('`lead` campaigns again after each loss, until the signal aborts', async () => {
    const hf = connect('a');
    const terms: number[] = [];
    const controller = new AbortController();
    const work = async ({
      token,
      signal,
      session,
    }: {
      token: number;
      signal: AbortSignal;
      session: { id: bigint };
    }) => {
      terms.push(token);
      if (terms.length === 3) controller.abort();
      else
        await hf
          .election('e')
          .leader()
          .then(() => session);
      if (!signal.aborted) {
        const ended = new Promise((resolve) => signal.addEventListener('abort', resolve));
        await connect('operator').lock('e').forceRelease({ reason: 'a test' });
        await ended;
      }
    };
    await hf.election('e').lead(work, { signal: controller.signal });
    expect(terms.length).toBe(3);
    expect([...terms].sort((a, b) => (a < b ? -1 : 1))).toEqual(terms);
  });

  it.each<[string, (leadership: Leadership) => Promise<unknown>]>([
    ['revoked its lease', ({ session }) => engine.revokeLease(session.id)],
    ['deleted its key', ({ key }) => engine.txn({ success: [{ type: 'delete', key }] })],
  ])('campaigns again if the work fails first after an operator has %s', async (_, takeAway) => {
    await using hf = new Client(engine, { log: () => {} });
    let terms = 0;
    await hf.election('e').lead(async (leadership) => {
      if (++terms > 1) return;
      await takeAway(leadership);
      expect(leadership.held).toBe(true);
      throw new Error('a guard has refused the write');
    });
    expect(terms).toBe(2);
  });

  it('warns if the work of `lead` goes on after a loss', async () => {
    const clock = new ManualClock();
    const log = vi.fn();
    await using hf = new Client(engine, { clock, log, ttl: '10m' });
    let terms = 0;
    await hf.election('e').lead(async ({ signal }) => {
      if (++terms > 1) return;
      const lost = once(signal, 'abort');
      await connect('operator').lock('e').forceRelease({ reason: 'a test' });
      await lost;
      clock.advance(10_000);
    });
    expect(log).toHaveBeenCalledWith(
      'error',
      expect.stringContaining('the work goes on'),
      expect.anything(),
    );
  });

  it('ends `lead` with the error of the work, also if that concerns another grant or client', async () => {
    const [hf, closed] = [connect('a'), connect('b')];
    await closed.close();
    const printer = await hf.lock('printer').acquire();
    await printer.release();
    const failures = [() => printer.ensureHeld(), () => closed.lock('x').acquire()];
    for (const [i, fail] of failures.entries()) {
      const work = vi.fn(fail);
      const leading = hf.election('e').lead(work, { signal: AbortSignal.timeout(5_000) });
      await expect(leading).rejects.toMatchObject({ code: ['grant-lost', 'closed'][i] });
      expect(work).toHaveBeenCalledTimes(1);
    }
  });

  it.each([
    [new Error('flush failed'), ['"e": the work failed while it stopped: Error: flush failed']],
    [new DOMException('aborted', 'AbortError'), []],
  ])(
    'logs an error of the work after the signal of `lead`, unless it is the abort: %s',
    async (error, logged) => {
      const lines: string[] = [];
      const log = (level: string, line: string): unknown => level === 'error' && lines.push(line);
      await using hf = new Client(engine, { log });
      const stop = new AbortController();
      const work = (): never => {
        stop.abort();
        throw error;
      };
      await hf.election('e').lead(work, { signal: stop.signal });
      expect(lines).toEqual(logged);
    },
  );

  it('logs an error of the work of `lead` after the client was closed', async () => {
    const log = vi.fn();
    const hf = new Client(engine, { log });
    await hf.election('e').lead(async ({ signal }) => {
      void hf.close();
      await once(signal, 'abort');
      throw new Error('flush failed');
    });
    expect(log).toHaveBeenCalledWith(
      'error',
      expect.stringContaining('flush failed'),
      expect.anything(),
    );
  });

  it('ends `lead` when the work has resigned, also with its error', async () => {
    const hf = connect('a');
    const work = vi.fn((leadership: Leadership) => leadership.resign());
    await hf.election('e').lead(work, { signal: AbortSignal.timeout(5_000) });
    const failing = hf.election('e').lead(async (leadership) => {
      await work(leadership);
      throw new Error('no paper');
    });
    await expect(failing).rejects.toThrow('no paper');
    expect(work).toHaveBeenCalledTimes(2);
  });

  it('ends `lead` when the work stops through its signal after `resign`', async () => {
    const leading = connect('a')
      .election('e')
      .lead(async (leadership) => {
        void pause(1).then(() => leadership.resign());
        await pause(60_000, undefined, { signal: leadership.signal });
      });
    await expect(leading).resolves.toBeUndefined();
  });

  it('returns leaders, holders and unique claims that can be serialized', async () => {
    const hf = connect('a');
    const { token } = await hf.election('e').campaign();
    await hf.lock('l').acquire();
    const found = await Promise.all([
      hf.election('e').leader(),
      hf.lock('l').inspect(),
      hf.unique('name').claim('ada'),
    ]);
    const [leader, line, claim] = JSON.parse(JSON.stringify(found));
    expect(leader.token).toBe(token);
    expect([line.holder.token, claim.token]).toEqual([expect.any(Number), expect.any(Number)]);
  });

  it('shows the tokens of leaders and holders even after the era was raised', async () => {
    const hf = connect('a');
    const leader = await hf.election('e').campaign({ value: 'here' });
    const lock = await hf.lock('l').acquire();
    await engine.raiseEra(3);
    const seen = await connect('b').election('e').leader();
    expect([seen?.token, seen?.text]).toEqual([leader.token, 'here']);
    expect((await connect('b').lock('l').inspect()).holder?.token).toBe(lock.token);
    const next = await hf.lock('m').acquire();
    expect((await connect('b').lock('m').inspect()).holder?.token).toBe(next.token);
    expect(next.session.era).toBe(3);
    const many = await connect('c').locks(['x', 'y']).acquire();
    expect((await connect('b').lock('y').inspect()).holder?.token).toBe(many.token);
  });
});

it('observe yields no leader after its key has lost its lease', async () => {
  const hf = connect('a');
  const election = hf.election('jobs');
  const controller = new AbortController();
  const seen = election.observe({ signal: controller.signal });
  const term = await election.campaign({ value: 'A' });
  let leader = await seen.next();
  if (leader.value === undefined) leader = await seen.next();
  expect(leader.value?.text).toBe('A');
  await engine.txn({ success: [{ type: 'put', key: term.key, value: new Uint8Array(1) }] });
  expect((await seen.next()).value).toBeUndefined();
  controller.abort();
  await seen.return();
});

it('observe leaves out a leader that went with an earlier era', async () => {
  const name = 'jobs';
  let hasGone = false;
  class Restored extends KvWrapper {
    override async txn(request: TxnRequest, options?: CallOptions): Promise<TxnResult> {
      const [read] = request.success ?? [];
      if (!hasGone && read?.type === 'range' && text(read.key).includes('candidate')) {
        hasGone = true;
        await former.close();
        await engine.raiseEra(7);
      }
      return await this.inner.txn(request, options);
    }
  }
  const former = connect('a');
  await former.election(name).campaign({ value: 'A' });
  const seen = connect('b', new Restored(engine)).election(name).observe();
  expect((await seen.next()).value).toBeUndefined();
  const { token } = await connect('c').election(name).campaign({ value: 'C' });
  expect((await seen.next()).value).toMatchObject({ text: 'C', token });
  await seen.return();
});
