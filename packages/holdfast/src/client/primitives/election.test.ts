/** Tests campaigning, leading, resigning, and observing an election. */

import { once } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { beginEpoch, NEVER_ARRIVES } from '#support/clients.ts';
import type { Backend } from '../../backend/contract.ts';
import { openMemoryBackend } from '../../backend/memory.ts';
import { ManualClock } from '../../base/clock.ts';
import { BackendWrapper } from '../../testing/backend-wrapper.ts';
import { faultyBackend } from '../../testing/faults.ts';
import { LockClient } from '../client.ts';
import type { Leadership } from './election.ts';

let backend: Backend;
beforeEach(async () => {
  backend = openMemoryBackend();
  onTestFinished(() => backend.close());
});

function connect(holder: string, on: Backend = backend): LockClient {
  const client = new LockClient(on, { holder });
  onTestFinished(() => client.close());
  return client;
}

describe('an election', () => {
  it('`lead` campaigns again after each loss, until the signal aborts', async () => {
    const locks = connect('a');
    const terms: number[] = [];
    const controller = new AbortController();
    const work = async ({ token, signal }: Leadership) => {
      terms.push(token);
      if (terms.length === 3) controller.abort();
      if (!signal.aborted) {
        const ended = new Promise((resolve) => signal.addEventListener('abort', resolve));
        await connect('operator').forceRelease('e', { reason: 'a test' });
        await ended;
      }
    };
    await locks.election('e').lead(work, { signal: controller.signal });
    expect(terms.length).toBe(3);
    expect([...terms].sort((a, b) => (a < b ? -1 : 1))).toEqual(terms);
  });

  it.each<[string, (leadership: Leadership) => Promise<unknown>]>([
    ['ended its session', ({ session }) => backend.end(session.id)],
    ['removed its lock request', () => connect('b').forceRelease('e', { reason: 'a test' })],
  ])(
    'campaigns again if the callback fails before the client notices that an operator has %s',
    async (_, takeAway) => {
      const unnoticing = faultyBackend(backend, { clock: new ManualClock() });
      unnoticing.inject(({ method }) => (method === 'notices' ? NEVER_ARRIVES : undefined));
      await using locks = new LockClient(unnoticing, { log: () => {} });
      let terms = 0;
      await locks.election('e').lead(async (leadership) => {
        if (++terms > 1) return;
        await takeAway(leadership);
        expect(leadership.held).toBe(true);
        throw new Error('a guard has refused the write');
      });
      expect(terms).toBe(2);
    },
  );

  it('warns if the `lead` callback keeps running after a loss', async () => {
    const clock = new ManualClock();
    const log = vi.fn();
    await using locks = new LockClient(backend, { clock, log, ttl: '10m' });
    let terms = 0;
    await locks.election('e').lead(async ({ signal }) => {
      if (++terms > 1) return;
      const lost = once(signal, 'abort');
      await connect('operator').forceRelease('e', { reason: 'a test' });
      await lost;
      clock.advance(10_000);
    });
    expect(log).toHaveBeenCalledWith(
      'error',
      expect.stringContaining('the callback is still running'),
      expect.anything(),
    );
  });

  it.each([
    [
      new Error('flush failed'),
      ['The leader callback for "e" failed while stopping: Error: flush failed'],
    ],
    [new DOMException('aborted', 'AbortError'), []],
  ])(
    "logs an error that the callback throws after `lead` is aborted, unless it's an AbortError: %s",
    async (error, logged) => {
      const lines: string[] = [];
      const log = (level: string, line: string): unknown => level === 'error' && lines.push(line);
      await using locks = new LockClient(backend, { log });
      const stop = new AbortController();
      const work = (): never => {
        stop.abort();
        throw error;
      };
      await locks.election('e').lead(work, { signal: stop.signal });
      expect(lines).toEqual(logged);
    },
  );

  it('logs an error that the `lead` callback throws after the client has closed', async () => {
    const log = vi.fn();
    const locks = new LockClient(backend, { log });
    await locks.election('e').lead(async ({ signal }) => {
      void locks.close();
      await once(signal, 'abort');
      throw new Error('flush failed');
    });
    expect(log).toHaveBeenCalledWith(
      'error',
      expect.stringContaining('flush failed'),
      expect.anything(),
    );
  });

  it('finishes `lead` after the callback resigns', async () => {
    const callback = vi.fn((leadership: Leadership) => leadership.resign());
    await connect('a').election('e').lead(callback);
    expect(callback).toHaveBeenCalledOnce();
  });

  it('finishes `lead` when the callback resigns and then stops because of its signal', async () => {
    const leading = connect('a')
      .election('e')
      .lead(async (leadership) => {
        void pause(1).then(() => leadership.resign());
        await pause(60_000, undefined, { signal: leadership.signal });
      });
    await expect(leading).resolves.toBeUndefined();
  });

  it('returns leaders, holders and unique claims that can be serialized', async () => {
    const locks = connect('a');
    const { token } = await locks.election('e').campaign();
    await locks.acquire('l');
    const found = await Promise.all([
      locks.election('e').leader(),
      locks.inspect('l'),
      locks.unique('name').claim('ada'),
    ]);
    const [leader, line, claim] = JSON.parse(JSON.stringify(found));
    expect(leader.token).toBe(token);
    expect([line.holder.token, claim.token]).toEqual([expect.any(Number), expect.any(Number)]);
  });

  it('shows the tokens of leaders and holders even in a new epoch', async () => {
    const locks = connect('a');
    const leader = await locks.election('e').campaign({ value: 'here' });
    const lock = await locks.acquire('l');
    await beginEpoch(backend);
    const seen = await connect('b').election('e').leader();
    expect([seen?.token, seen?.value]).toEqual([leader.token, 'here']);
    expect((await connect('b').inspect('l')).holder?.token).toBe(lock.token);
    const next = await locks.acquire('m');
    expect((await connect('b').inspect('m')).holder?.token).toBe(next.token);
    expect(next.session.epoch).not.toBe(lock.session.epoch);
    const many = await connect('c').acquire(['x', 'y']);
    expect((await connect('b').inspect('y')).holder?.token).toBe(many.token);
  });
});

it('`observe` skips a former leader that a restore brought back', async () => {
  const restored = new BackendWrapper(backend);
  restored.followHolders = async function* () {
    for (const token of [5, 3, 9])
      yield [{ token, generation: 0, session: 's', mode: 'exclusive' }];
  };
  const seen = connect('a', restored).election('e').observe();
  expect([(await seen.next()).value?.token, (await seen.next()).value?.token]).toEqual([5, 9]);
  await seen.return();
});
