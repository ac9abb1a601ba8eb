/** Tests many schedules of one client, and calls that have to store them first. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { ManualClock, sleep } from '../../base/clock.ts';
import { openMemoryEngine } from '../../engine/memory.ts';
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import { HoldfastError } from '../../model/errors.ts';
import {
  EngineWrapper,
  type Message,
  type OpenStream,
  type Send,
} from '../../testing/engine-wrapper.ts';
import { Client } from '../client.ts';

async function advanceUntil(
  clock: ManualClock,
  isDone: () => boolean,
  msMax: number,
): Promise<void> {
  for (let ms = 0; ms < msMax && !isDone(); ms += 10) {
    clock.advance(10);
    for (let i = 0; i < 4; i++) await nextTurn();
  }
}

test('more ticks than the engine can start in two seconds all run without a failed try', async () => {
  const clock = new ManualClock();
  await using engine = openMemoryEngine({ clock });
  const slow = new EngineWrapper(engine);
  const warnings: string[] = [];
  const log = (level: string, text: string): void => void (level === 'info' || warnings.push(text));
  await using hf = new Client(slow, { clock, log, ttl: '5m' });
  const ran = new Set<number>();
  const at = new Date(clock.wall() + 3_000);
  const cron = `${at.getUTCSeconds()} ${at.getUTCMinutes()} * * * *`;
  for (let i = 0; i < 300; i++) hf.schedule(`s${i}`, cron, () => ran.add(i));
  await advanceUntil(clock, () => false, 1_000);
  const queue = new ConcurrencyLimit(1);
  slow.apply = (...given) => queue.run(() => sleep(clock, 10).then(() => engine.apply(...given)));

  await advanceUntil(clock, () => ran.size === 300, 60_000);
  // `close` writes, and the clock no longer advances.
  slow.apply = engine.apply.bind(engine);

  expect({ ran: ran.size, warnings }).toEqual({ ran: 300, warnings: [] });
});

test('the time limit of a call includes the storing of its schedule', async () => {
  const clock = new ManualClock();
  await using engine = openMemoryEngine({ clock });
  const slow = new EngineWrapper(engine);
  await using hf = new Client(slow, { clock, log: () => {} });
  slow.apply = (...given) => sleep(clock, 200).then(() => engine.apply(...given));
  hf.schedule('s', '0 0 1 1 *', () => new Promise(() => {}));
  const startMs = clock.now();
  let tookMs: number | undefined;

  hf.schedules.run('s', { wait: '2s' }).catch(() => (tookMs = clock.now() - startMs));
  await advanceUntil(clock, () => tookMs !== undefined, 10_000);
  slow.apply = engine.apply.bind(engine);

  expect(tookMs).toBeLessThanOrEqual(2_100);
});

test('after a loss of all records, a tick of the outage runs and a pause is kept', async () => {
  const clock = new ManualClock();
  await using before = openMemoryEngine({ clock });
  await using after = openMemoryEngine({ clock });
  await after.beginHistory({ after: (await after.status()).history, above: 1_000 });
  let isDown = false;
  const outage = new HoldfastError('unavailable', 'it restarts');
  const engine = new (class extends EngineWrapper {
    override inner = before;
    override call<T>(_message: Message, send: Send<T>, signal?: AbortSignal): Promise<T> {
      return isDown ? Promise.reject(outage) : send(signal);
    }
    override async *stream<T>(_message: Message, open: OpenStream<T>, signal: AbortSignal) {
      try {
        yield* open(signal);
      } catch (error) {
        throw isDown ? outage : error;
      }
    }
  })(before);
  await using hf = new Client(engine, { clock, log: () => {} });
  const ran: string[] = [];
  const at = new Date(clock.wall() + 3_000);
  const cron = `${at.getUTCSeconds()} ${at.getUTCMinutes()} * * * *`;
  for (const name of ['due', 'paused']) hf.schedule(name, cron, () => ran.push(name));
  await hf.schedules.pause('paused');
  await advanceUntil(clock, () => false, 1_000);

  isDown = true;
  await before.close();
  await advanceUntil(clock, () => false, 4_000);
  engine.inner = after;
  isDown = false;
  await advanceUntil(clock, () => false, 10_000);

  expect(ran).toEqual(['due']);
  expect(await hf.schedules.list()).toHaveLength(2);
});

test('a name that is too long for the locks of overlapping ticks is refused', async () => {
  await using engine = openMemoryEngine();
  await using hf = new Client(engine, {});
  const add = () => hf.schedule('s'.repeat(500), '0 0 * * *', () => {}, { overlap: 'allow' });
  expect(add).toThrow('is not a name');
});

test('a schedule is refused with a name that is in use, a wrong option, or a closed client', async () => {
  await using engine = openMemoryEngine();
  const hf = new Client(engine, {});
  const yearly = (name: string, options = {}) => hf.schedule(name, '0 0 1 1 *', () => {}, options);
  yearly('first');
  expect(() => yearly('first')).toThrow('already has a schedule "first"');
  expect(() => yearly('second', { missed: 'twice' })).toThrow('missed: expected one of');
  await hf.close();
  expect(() => yearly('second')).toThrow('has been closed');
});
