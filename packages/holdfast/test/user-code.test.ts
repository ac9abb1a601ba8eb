/**
 * Runs the examples in docs/guides/testing-faults.md, which test application code against a faulty
 * backend.
 */
import { expect, it } from 'vitest';
import { connect, type LockClient } from '../src/index.ts';
import {
  dropResponse,
  faultyBackend,
  ManualClock,
  onMethod,
  openMemoryBackend,
  PausableClock,
} from '../src/testing/index.ts';

type Charge = (locks: LockClient, order: string) => Promise<void>;

function charging({ remembers }: { readonly remembers: boolean }): Charge {
  return (locks, order) =>
    locks.transact(
      async (transaction) => {
        if (remembers && (await transaction.get(`charged/${order}`))) return;
        transaction.put(`charged/${order}`, '');
        transaction.put('total', String(Number((await transaction.get('total'))?.value ?? 0) + 1));
      },
      { waitTimeout: '1s' },
    );
}

async function totalAfterRetry(charge: Charge): Promise<string | undefined> {
  await using backend = faultyBackend(openMemoryBackend());
  await using locks = await connect(backend);
  const fault = backend.inject(onMethod('apply', dropResponse()));
  await expect(charge(locks, '42')).rejects.toMatchObject({ outcome: 'unknown' });
  fault.uninstall();
  await charge(locks, '42');
  return (await locks.cell('total').get())?.value;
}

it("a charge is applied once, even if it's retried after an unknown outcome", async () => {
  expect(await totalAfterRetry(charging({ remembers: true }))).toBe('1');
});

it('control: the test detects a charge that counts twice', async () => {
  expect(await totalAfterRetry(charging({ remembers: false }))).toBe('2');
});

it('a callback finds out when its session has expired', async () => {
  await using backend = faultyBackend(openMemoryBackend());
  await using locks = await connect(backend, { log: () => {} });
  const grant = await locks.acquire('report');
  await backend.expireSessions();
  await expect.poll(() => grant.signal.aborted).toBe(true);
});

it('a paused holder still believes that it holds a lock that another client now has', async () => {
  const clock = new ManualClock();
  await using backend = openMemoryBackend({ clock });
  const holder = new PausableClock(clock);
  await using paused = await connect(faultyBackend(backend, { clock, holder }), {
    clock: holder,
    log: () => {},
  });
  await using other = await connect(backend, { clock });
  const stale = await paused.acquire('report');
  holder.pause();
  clock.advance(60_000);
  const fresh = await other.acquire('report');
  expect([stale.held, fresh.held]).toEqual([true, true]);
  holder.resume();
  expect(stale.held).toBe(false);
});
