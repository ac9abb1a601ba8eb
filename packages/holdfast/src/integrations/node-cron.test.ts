import { setTimeout as pause } from 'node:timers/promises';
import cron from 'node-cron';
import { afterEach, expect, test } from 'vitest';
import { eventually } from '../../../../test/support/waiting.ts';
import { ManualClock } from '../base/clock.ts';
import { deferred } from '../base/deferred.ts';
import { type Client, connect } from '../client/client.ts';
import { openMemoryEngine } from '../engine/memory.ts';
import { nodeCron } from './node-cron.ts';

const clients: Client[] = [];

afterEach(async () => {
  await cron.shutdown();
  for (const client of clients.splice(0)) await client.close();
});

/** Two processes with one authority. */
async function twoClients(): Promise<[Client, Client]> {
  const engine = openMemoryEngine();
  clients.push(await connect(engine), await connect(engine));
  return [clients[0]!, clients[1]!];
}

test('each tick of a task runs once for all processes, under a rising token', async () => {
  const ran: { readonly at: string; readonly token: number }[] = [];
  const skipped: string[] = [];
  for (const client of await twoClients()) {
    const runCoordinator = nodeCron(client);
    const job = ({ date }: { date: Date }): void => {
      ran.push({ at: date.toISOString(), token: runCoordinator.grant('bills').token });
    };
    const options = { name: 'bills', distributed: true, runCoordinator };
    const task = cron.schedule('* * * * * *', job, options);
    task.on('execution:skipped', ({ date, reason }) => {
      skipped.push(`${date.toISOString()} ${reason}`);
    });
  }
  await eventually(() => ran.length >= 2 && skipped.length >= 2, 'two ticks', 20_000);
  expect(new Set(ran.map(({ at }) => at)).size).toBe(ran.length);
  expect(ran[1]!.token).toBeGreaterThan(ran[0]!.token);
  expect(skipped.every((text) => text.endsWith('not-elected'))).toBe(true);
});

test('a tick runs although the authority does not answer the first try', async () => {
  const clock = new ManualClock();
  const answering = deferred<void>();
  const engine = openMemoryEngine();
  const open = engine.open.bind(engine);
  engine.open = (request) => answering.promise.then(() => open(request));
  const client = await connect(engine, { clock, log: () => {} });
  clients.push(client);
  const asking = nodeCron(client).shouldRun('bills:2027-01-01T00:00:00.000Z', 0);
  await pause(10);
  clock.advance(2_500);
  await pause(10);
  answering.resolve();
  expect(await asking).toBe(true);
});

test('a process whose clock is behind does not run an earlier tick again', async () => {
  const [a, b] = (await twoClients()).map(nodeCron);
  const tick = (second: number): string => `bills:2027-01-01T00:00:0${second}.000Z`;
  expect(await a!.shouldRun(tick(2), 0)).toBe(true);
  expect(await b!.shouldRun(tick(3), 0)).toBe(false);
  await a!.onComplete(tick(2));
  expect(await b!.shouldRun(tick(2), 0)).toBe(false);
  expect(await b!.shouldRun(tick(1), 0)).toBe(false);
  expect(() => b!.grant('bills')).toThrow('does not run in this process');
  expect(await b!.shouldRun(tick(3), 0)).toBe(true);
});

test('a run that has lost its lock gets no grant of a later run', async () => {
  const [a, b] = await twoClients();
  const [first, second] = [nodeCron(a), nodeCron(b)];
  const tick = (second: number): string => `bills:2027-01-01T00:00:0${second}.000Z`;
  expect(await first.shouldRun(tick(1), 0)).toBe(true);
  const stale = first.grant('bills');
  expect(await b.lock('bills').forceRelease({ reason: 'stuck' })).toBe(true);
  await eventually(() => !stale.held, 'the loss of the lock');
  expect(await first.shouldRun(tick(2), 0)).toBe(false);
  expect(first.grant('bills')).toBe(stale);
  expect(await second.shouldRun(tick(2), 0)).toBe(true);
  await first.onComplete(tick(1));
  expect(second.grant('bills').held).toBe(true);
  expect(await first.shouldRun(tick(3), 0)).toBe(false);
  await second.onComplete(tick(2));
  expect(await first.shouldRun(tick(3), 0)).toBe(true);
  await first.onComplete(tick(1));
  expect(first.grant('bills').held).toBe(true);
});

test('a run of a clock that was ahead is reported, and its moment can be deleted', async () => {
  const [a, b] = await twoClients();
  const [ahead, right] = [nodeCron(a), nodeCron(b)];
  await ahead.shouldRun('bills:2028-01-01T00:00:00.000Z', 0);
  await ahead.onComplete('bills:2028-01-01T00:00:00.000Z');
  const next = (): Promise<boolean> => right.shouldRun('bills:2027-01-01T00:00:00.000Z', 0);
  const error = await next().catch(String);
  expect(error).toMatch(/does not run until 2028-01-01.* holdfast kv del '/);
  const [, key = ''] = /holdfast kv del '(.*)'/.exec(String(error)) ?? [];
  await b.transact((at) => at.delete(key));
  expect(await next()).toBe(true);
});
