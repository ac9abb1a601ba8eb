import { expect, test } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import { seededRandom } from '../../base/random.ts';
import type { Exchange } from './exchange.ts';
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

test('requests that the database did not get to are sent again, and groups take turns', async () => {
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
  const submit = (name: string) =>
    batcher.submit({ name }, { group: name[0], isUrgent: name === 'renewal' });
  const replies = await Promise.all(names.map(submit));
  expect(replies.map(({ answer }) => answer)).toEqual(names.map((name) => ({ name })));
  expect(ran).toEqual(['renewal', 'a1', 'b1', 'a2', 'b2', 'a3']);
});
