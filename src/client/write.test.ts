/** Transactions whose response is lost, followed by the loss of the session. */
import { expect, it, onTestFinished, vi } from 'vitest';
import { KvWrapper } from '../../test/suites/kv/kv-wrapper.ts';
import { advanceManualClock } from '../../test/suites/recipes/manual-time.ts';
import { type FaultyConnection, trackSettlement, World } from '../../test/suites/recipes/world.ts';
import { eventually } from '../../test/support/waiting.ts';
import { text } from '../base/bytes.ts';
import { ManualClock } from '../base/clock.ts';
import { systemClock, systemRandom } from '../base/node/system.ts';
import type { Kv } from '../kv/contract.ts';
import { openMemoryKv } from '../kv/memory/kv.ts';
import { HoldfastError } from '../model/errors.ts';
import { addAbandonedWrite, closeAbandonedWrites } from './abandoned-writes.ts';
import type { Client } from './client.ts';
import { Interruption, type WaitOptions } from './limits.ts';

class RefusingEngine extends KvWrapper {
  grantsLeases = true;
  refusesNext = false;
  delaysNext = false;
  /** Applies the next request, but answers `era-regressed`, as after a failover. Then refuses this many more requests. */
  regressions: number | undefined;
  #hasRegressed = false;
  /** Delivers the delayed request. */
  deliver: (() => Promise<unknown>) | undefined;
  override txn: Kv['txn'] = (...given) => {
    if (this.regressions !== undefined) return this.#regress(() => this.inner.txn(...given));
    if (this.delaysNext) {
      this.delaysNext = false;
      this.deliver = () => this.inner.txn(...given);
      return Promise.reject(new HoldfastError('unavailable', 'no answer', { outcome: 'unknown' }));
    }
    if (!this.refusesNext) return this.inner.txn(...given);
    this.refusesNext = false;
    return Promise.reject(new HoldfastError('no-space', 'full now'));
  };
  async #regress(send: () => Promise<unknown>): Promise<never> {
    const outcome = this.#hasRegressed ? 'rejected' : 'unknown';
    this.#hasRegressed = true;
    this.regressions = this.regressions ? this.regressions - 1 : undefined;
    if (outcome === 'unknown') await send();
    throw new HoldfastError('era-regressed', 'restored', { outcome });
  }
  override grantLease: Kv['grantLease'] = (...given) =>
    this.grantsLeases
      ? this.inner.grantLease(...given)
      : Promise.reject(new HoldfastError('unavailable', 'no lease now'));
}

const TTL_MS = 1_000;
async function setUp() {
  const clock = new ManualClock();
  const authority = new RefusingEngine(await openMemoryKv({ clock }));
  const dispose = (): Promise<void> => authority.close();
  const fixture = {
    engine: authority,
    clock,
    namespace: '',
    ttlMs: TTL_MS,
    advance: advanceManualClock(clock),
    dispose,
  };
  const world = new World(fixture);
  onTestFinished(() => {
    authority.grantsLeases = true;
    return world.dispose();
  });
  const { client, connection } = world.connect('a');
  await client.cell('config').compareAndSet(0, 'old');
  return { authority, world, client, connection, other: world.client('b') };
}

/** The next request is applied, but its response is lost, and then the connection. */
async function loseNext(connection: FaultyConnection): Promise<void> {
  connection.loseAnswers = 1;
  await eventually(() => connection.loseAnswers === 0, 'the request');
  connection.cut = true;
}

it('a transaction with an unknown outcome is not repeated, even if the keys it read are unchanged', async () => {
  const { world, client, connection, other } = await setUp();
  const adding = trackSettlement(
    client.transact(async (transaction) => {
      await transaction.get('config');
      transaction.put('jobs/42', 'todo');
      void loseNext(connection);
    }),
  );
  await eventually(() => connection.cut, 'the job');
  await other.transact((transaction) => transaction.delete('jobs/42'));
  await world.advance(2 * TTL_MS);
  connection.cut = false;
  await world.until(() => adding.settled, 'the transaction to end');
  expect(adding.error).toMatchObject({ code: 'session-lost', outcome: 'unknown' });
  expect(await other.cell('jobs/42').get()).toBeUndefined();
});

type Call = (client: Client, options: WaitOptions, lose: () => unknown) => Promise<unknown>;

const CALLS: Readonly<Record<string, Call>> = {
  'compare-and-set': async (client, options, lose) => {
    const { revision } = (await client.cell('config').get())!;
    lose();
    return await client.cell('config').compareAndSet(revision, 'new', options);
  },
  'a transaction': (client, options, lose) =>
    client.transact(async (transaction) => {
      await transaction.get('config');
      transaction.put('config', 'new');
      lose();
    }, options),
  'a unique claim': (client, options, lose) => {
    // A claim reads first. The answer to its write is the one to lose.
    const txn = client.engine.txn.bind(client.engine);
    vi.spyOn(client.engine, 'txn').mockImplementationOnce((...read) => txn(...read).finally(lose));
    return client.unique('name').claim('ann', options);
  },
};

it.each(Object.entries(CALLS))(
  '%s that was sent has an unknown outcome if it is aborted before the next session opens',
  async (_, call) => {
    const { authority, world, client, connection } = await setUp();
    const controller = new AbortController();
    const calling = trackSettlement(
      call(client, { signal: controller.signal }, () => void loseNext(connection)),
    );
    await eventually(() => connection.cut, 'the request');
    await world.advance(2 * TTL_MS);
    authority.grantsLeases = false;
    connection.cut = false;
    await world.advance(TTL_MS);
    expect(calling.settled).toBe(false);
    controller.abort();
    await world.until(() => calling.settled, 'the call to end');
    expect(calling.error).toMatchObject({ code: 'cancelled', outcome: 'unknown' });
  },
);

it('a transaction is not applied twice if the authority refuses its history for a while', async () => {
  const { authority, world, client, other } = await setUp();
  const adding = trackSettlement(
    client.transact(async (transaction) => {
      const before = text((await transaction.get('config'))!.value);
      transaction.put('config', `${before}+`);
      if (before === 'old') authority.regressions = 3;
    }),
  );
  await world.until(() => adding.settled, 'the transaction to end');
  expect(adding.error).toMatchObject({ code: 'era-regressed', outcome: 'unknown' });
  expect(text((await other.cell('config').get())!.value)).toBe('old+');
});

it('a unique claim whose session was lost after it was applied belongs to its claimant', async () => {
  const { world, client, connection, other } = await setUp();
  const claiming = trackSettlement(client.unique('name').claim('ann'));
  await loseNext(connection);
  await world.advance(2 * TTL_MS);
  connection.cut = false;
  await world.until(() => claiming.settled, 'the claim');
  expect(claiming.error).toBeUndefined();
  expect(claiming.value).toEqual(await other.unique('name').owner());
});

it('an applied request is not reported as rejected when its retry is refused', async () => {
  const { authority, world, client, connection } = await setUp();
  connection.loseAnswers = 1;
  const holding = client.barrier('gate').hold();
  await eventually(() => connection.loseAnswers === 0, 'the request');
  authority.refusesNext = true;
  await world.finish(holding, 'the answer');
});

it.each([
  { session: 'goes on', isLost: false },
  { session: 'is lost', isLost: true },
])(
  'a timed-out hold() that arrives after release() leaves the barrier open if the session $session',
  async ({ isLost }) => {
    const { authority, world } = await setUp();
    // With this drift, the client gives up its session long before the authority expires the lease.
    const { client, connection } = world.connect('c', { drift: 0.4 });
    const barrier = client.barrier('gate');
    await client.session();
    authority.delaysNext = true;
    const holding = trackSettlement(barrier.hold({ wait: TTL_MS / 5 }));
    await eventually(() => authority.deliver !== undefined, 'the request');
    connection.cut = true;
    await world.until(() => holding.settled, 'the time limit');
    expect(holding.error).toMatchObject({ code: 'unavailable', outcome: 'unknown' });
    if (isLost) await world.until(() => client.stats().sessions === 0, 'the loss');
    connection.cut = false;
    const releasing = trackSettlement(barrier.release());
    await eventually(() => releasing.settled, 'the release');
    expect(releasing.error).toBeUndefined();
    await authority.deliver!().catch(() => {});
    await world.finish(barrier.wait(), 'the open barrier');
  },
);

it('an abandoned write stays pending after an error that may be temporary', async () => {
  const { authority: engine } = await setUp();
  const authority = { engine, clock: systemClock, random: systemRandom, namespace: '' };
  const codes: HoldfastError['code'][] = ['permission-denied', 'internal', 'lease-not-found'];
  addAbandonedWrite(authority, async () => {
    throw new HoldfastError(codes.shift()!, 'refused');
  });
  const close = () => closeAbandonedWrites(authority, new Interruption());
  await expect(close()).rejects.toMatchObject({ code: 'permission-denied' });
  await expect(close()).rejects.toMatchObject({ code: 'internal' });
  // `lease-not-found` is final: the write can no longer be applied.
  await close();
  await close();
  expect(codes).toEqual([]);
});

it('a write that was given up counts as closed only when the authority has answered', async () => {
  const { authority: engine } = await setUp();
  const authority = { engine, clock: systemClock, random: systemRandom, namespace: '' };
  let attempts = 0;
  addAbandonedWrite(authority, async () => {
    if (++attempts < 3) throw new HoldfastError('unavailable', 'no answer');
    return {};
  });
  await closeAbandonedWrites(authority, new Interruption());
  expect(attempts).toBe(3);
});
