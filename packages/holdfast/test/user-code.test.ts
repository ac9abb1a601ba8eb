/** The examples of docs/guides/testing.md: tests of user code on an engine with faults. */
import { expect, it } from 'vitest';
import { type Client, connect } from '../src/index.ts';
import {
  dropAnswer,
  faultyEngine,
  ManualClock,
  onMethod,
  openMemoryEngine,
  PausableClock,
} from '../src/testing/index.ts';

type Charge = (locks: Client, order: string) => Promise<void>;

function charging({ remembers }: { readonly remembers: boolean }): Charge {
  return (locks, order) =>
    locks.transact(
      async (transaction) => {
        if (remembers && (await transaction.get(`charged/${order}`))) return;
        transaction.put(`charged/${order}`, '');
        transaction.put('total', String(Number((await transaction.get('total'))?.value ?? 0) + 1));
      },
      { wait: '1s' },
    );
}

async function totalAfterRetry(charge: Charge): Promise<string | undefined> {
  await using engine = faultyEngine(openMemoryEngine());
  await using locks = await connect(engine);
  const fault = engine.inject(onMethod('apply', dropAnswer()));
  await expect(charge(locks, '42')).rejects.toMatchObject({ outcome: 'unknown' });
  fault.uninstall();
  await charge(locks, '42');
  return (await locks.cell('total').get())?.value;
}

it('a charge counts once, even if it is repeated after an unknown outcome', async () => {
  expect(await totalAfterRetry(charging({ remembers: true }))).toBe('1');
});

it('control: the test detects a charge that counts twice', async () => {
  expect(await totalAfterRetry(charging({ remembers: false }))).toBe('2');
});

it('work learns that its session has expired', async () => {
  await using engine = faultyEngine(openMemoryEngine());
  await using locks = await connect(engine, { log: () => {} });
  const grant = await locks.acquire('report');
  await engine.expireSessions();
  await expect.poll(() => grant.signal.aborted).toBe(true);
});

it('a paused holder believes in a lock that another client has', async () => {
  const clock = new ManualClock();
  await using engine = openMemoryEngine({ clock });
  const holder = new PausableClock(clock);
  await using paused = await connect(faultyEngine(engine, { clock, holder }), {
    clock: holder,
    log: () => {},
  });
  await using other = await connect(engine, { clock });
  const stale = await paused.acquire('report');
  holder.pause();
  clock.advance(60_000);
  const fresh = await other.acquire('report');
  expect([stale.held, fresh.held]).toEqual([true, true]);
  holder.resume();
  expect(stale.held).toBe(false);
});
