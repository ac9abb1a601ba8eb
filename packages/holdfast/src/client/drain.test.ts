import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, test, vi } from 'vitest';
import { setUp } from '../../../../test/support/clients.ts';
import { makeOverdue, YEARLY } from '../../../../test/support/schedules.ts';
import { deferred } from '../base/deferred.ts';
import { delay, onMethod } from '../testing/verdicts.ts';
import { type Client, connect } from './client.ts';

const QUIET = { log: () => {} };
type Start = (hf: Client, work: () => Promise<void>) => unknown;

const STARTS: Record<string, Start> = {
  run: (hf, work) => hf.lock('a').run(work),
  async acquire(hf, work) {
    await using _grant = await hf.lock('a').acquire();
    await work();
  },
  'scheduled run': (hf, work) => makeOverdue(hf, 'a').then(() => hf.schedule('a', YEARLY, work)),
  leader: (hf, work) =>
    hf.election('a').lead(({ signal }) => Promise.all([work(), once(signal, 'abort')])),
};

/** Closes the client during the work. Returns whether the work could still take another lock. */
async function closeDuring(start: Start, drain: string | undefined): Promise<boolean> {
  const hf = await connect('memory:', QUIET);
  const begun = deferred<void>();
  let isDone = false;
  const started = start(hf, async () => {
    begun.resolve();
    await sleep(50);
    await hf.lock('inner').run(() => {});
    isDone = true;
  });
  await Promise.allSettled([started, begun.promise.then(() => hf.close({ drain }))]);
  return isDone;
}

test.each(Object.entries(STARTS))('only a drain waits for the work: %s', async (_, start) => {
  expect(await closeDuring(start, '1h')).toBe(true);
  expect(await closeDuring(start, undefined)).toBe(false);
});

test('a drain does not wait for a candidate, and takes no new schedule', async () => {
  await using leader = await connect('memory:');
  await leader.election('e').campaign();
  const hf = await connect(leader.engine);
  const work = vi.fn();
  const leading = hf.election('e').lead(work);
  const closing = hf.close({ drain: '1h' });
  expect(() => hf.schedule('s', { every: '1s' }, work)).toThrow('closed');
  await Promise.all([leading, closing]);
  expect(work).not.toHaveBeenCalled();
});

test('work that outlasts the drain loses its lock, and a lock-delay then runs', async () => {
  await using other = await connect('memory:');
  const log = vi.fn();
  const hf = await connect(other.engine, { log });
  const grant = await hf.lock('plain').acquire();
  await hf.lock('delayed', { lockDelay: '1m' }).acquire();
  await hf.close({ drain: '20ms' });
  expect(grant.held).toBe(false);
  expect(log).toHaveBeenCalledWith('warn', expect.stringContaining('work still runs'), {});
  expect(await other.lock('plain').tryAcquire()).toBeDefined();
  expect(await other.lock('delayed').tryAcquire()).toBeUndefined();
});

test.each(['run', 'lead'] as const)(
  'the %s of a candidate ends only after the drain',
  async (call) => {
    await using leader = await connect('memory:');
    await leader.election('e').campaign();
    const hf = await connect(leader.engine);
    const order: string[] = [];
    await Promise.allSettled([
      hf.lock('a').run(() => sleep(50)),
      hf
        .election('e')
        [call](() => {})
        .finally(() => order.push('candidate')),
      hf.close({ drain: '1h' }).then(() => order.push('closed')),
    ]);
    expect(order).toEqual(['closed', 'candidate']);
  },
);

test('a drain ends a leader that works within another grant', async () => {
  const hf = await connect('memory:');
  const begun = deferred<void>();
  const running = hf
    .lock('a')
    .run((within) =>
      hf
        .election('e')
        .lead(({ signal }) => Promise.all([once(signal, 'abort'), begun.resolve()]), { within }),
    );
  await begun.promise;
  await hf.close({ drain: '5s' });
  await expect(running).resolves.toBeUndefined();
});

test('a drain waits until a cooldown has started', async () => {
  const { hf, other, link, pass, finish } = await setUp();
  link.inject(onMethod('apply', delay(100)));
  const starting = hf.lock('a').cooldown('1h');
  await pass(150);
  const [, isFirst] = await finish(Promise.all([hf.close({ drain: '30s' }), starting]));
  expect([isFirst, await other.lock('a').tryAcquire()]).toEqual([true, undefined]);
});

test('a client that closes delays only the locks that it has held', async () => {
  const { hf, other, pass, finish, queues } = await setUp();
  const held = await other.lock('awaited').acquire();
  await hf.lock('held', { lockDelay: '1h' }).acquire();
  hf.lock('awaited', { lockDelay: '1h' })
    .acquire()
    .catch(() => {});
  await pass();
  await finish(hf.close());
  await held.release();
  expect(await queues()).toMatchObject([{ name: 'held' }]);
});

test('a drain whose work ends in time logs nothing', async () => {
  const { hf, clock, finish, logged } = await setUp();
  const work = () => new Promise<void>((resolve) => clock.wakeAt(clock.now() + 1_000, resolve));
  await finish(Promise.all([hf.lock('a').run(work), hf.close({ drain: '30s' })]));
  expect(logged).toEqual([]);
});
