import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test, vi } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import { seededRandom } from '../../base/random.ts';
import { engineClosed } from '../../model/errors.ts';
import type { Exchange } from './exchange.ts';
import { ExchangeError, faultOf } from './faults.ts';
import { RequestBatcher } from './request-batcher.ts';

test('no timer is left when all requests are answered, so that the process can exit', async () => {
  const clock = new ManualClock();
  const ask = async (_: string, { items }: { items: unknown[] }) => ({ a: items });
  const batcher = new RequestBatcher({
    exchange: { ask } as unknown as Exchange,
    clock,
    random: seededRandom(1),
    callTimeoutMs: 10_000,
    procedure: 'read',
    concurrency: 1,
  });
  await Promise.all([batcher.submit({}), batcher.submit({})]);
  await batcher.settled();
  expect(clock.nextAlarmAt()).toBeUndefined();
});

test('requests that the database did not get to are sent again, renewals first', async () => {
  const ran: unknown[] = [];
  const ask = async (_: string, { items }: { items: { name: string }[] }) => {
    ran.push(items[0]!.name);
    return { a: [items[0]] };
  };
  const batcher = new RequestBatcher({
    exchange: { ask } as unknown as Exchange,
    clock: new ManualClock(),
    random: seededRandom(1),
    callTimeoutMs: 10_000,
    procedure: 'apply',
    concurrency: 1,
  });
  const names = ['a1', 'a2', 'a3', 'b1', 'b2', 'renewal'];
  const submit = (name: string) => batcher.submit({ name }, { isUrgent: name === 'renewal' });
  const replies = await Promise.all(names.map(submit));
  expect(replies.map(({ answer }) => answer)).toEqual(names.map((name) => ({ name })));
  expect(ran).toEqual(['renewal', 'a1', 'a2', 'a3', 'b1', 'b2']);
});

type Ask = (procedure: string, body: { items: { name: string }[] }) => Promise<unknown>;

function batcherOfWrites(ask: Ask, clock = new ManualClock()): RequestBatcher {
  const exchange = { ask } as unknown as Exchange;
  const options = { exchange, clock, random: seededRandom(1), callTimeoutMs: 500 };
  return new RequestBatcher({ ...options, procedure: 'apply', concurrency: 1 });
}

test('a write that makes the database roll back its batch fails alone', async () => {
  const batcher = batcherOfWrites(async (_, { items }) => {
    if (items.every(({ name }) => name !== 'bad')) return { a: items };
    const error = Object.assign(new Error('invalid input'), { severity: 'ERROR', code: '22P02' });
    throw new ExchangeError(faultOf(error));
  });
  const replies = ['a', 'bad', 'b'].map((name) => batcher.submit({ name }));
  expect(await Promise.allSettled(replies)).toMatchObject([
    { value: { answer: { name: 'a' } } },
    { reason: { code: 'internal', outcome: 'rejected' } },
    { value: { answer: { name: 'b' } } },
  ]);
});

test('after an unexpected error, writes have an unknown outcome and are not sent again', async () => {
  const ask = vi.fn<Ask>().mockRejectedValue(new SyntaxError('the answer is no JSON'));
  const batcher = batcherOfWrites(ask);
  const replies = await Promise.allSettled([batcher.submit({}), batcher.submit({})]);
  const unknown = { reason: { outcome: 'unknown' } };
  expect(replies).toMatchObject([unknown, unknown]);
  expect(ask).toHaveBeenCalledTimes(1);
});

test('each write times out at its own deadline, and is unknown only if it was sent', async () => {
  const clock = new ManualClock();
  const batcher = batcherOfWrites(() => new Promise(() => {}), clock);
  const errors: unknown[] = [];
  const errorsAt = async (ms: number): Promise<number> => {
    clock.advanceTo(ms);
    await nextTurn();
    return errors.length;
  };
  for (const ms of [100, 499]) {
    batcher.submit({}).catch((error) => errors.push(error));
    await nextTurn();
    expect(await errorsAt(ms)).toBe(0);
  }
  expect([await errorsAt(500), await errorsAt(599), await errorsAt(600)]).toEqual([1, 1, 2]);
  expect(errors).toMatchObject([
    { code: 'deadline-exceeded', outcome: 'unknown' },
    { code: 'deadline-exceeded', outcome: 'rejected' },
  ]);
});

test('closing fails the write in progress as unknown, and queued and later ones as rejected', async () => {
  const batcher = batcherOfWrites(() => new Promise(() => {}));
  const sent = batcher.submit({});
  await nextTurn();
  const queued = batcher.submit({});
  batcher.close(engineClosed());
  expect(await Promise.allSettled([sent, queued, batcher.submit({})])).toMatchObject(
    ['unknown', 'rejected', 'rejected'].map((outcome) => ({ reason: { code: 'closed', outcome } })),
  );
});
