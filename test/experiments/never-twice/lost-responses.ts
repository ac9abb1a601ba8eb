/**
 * Drops the connection at each request in a sequence, after the commit but before the response.
 * Every primitive must behave as it would without the fault: tokens increase, values match, and the
 * same records and lock requests remain. Faults are injected on the memory backend and below the
 * etcd adapter.
 *
 * The control retries the way a naive client would.
 */

import { setImmediate as nextTurn } from 'node:timers/promises';
import { etcdBackend } from '../../../packages/etcd/src/backend/backend.ts';
import { createFakeKv } from '../../../packages/etcd/test/kv/fake-kv.ts';
import { faultyKv } from '../../../packages/etcd/test/kv/faults.ts';
import type { Backend } from '../../../packages/holdfast/src/backend/contract.ts';
import { openMemoryBackend } from '../../../packages/holdfast/src/backend/memory.ts';
import { ManualClock, sleep } from '../../../packages/holdfast/src/base/clock.ts';
import { seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import { LockClient } from '../../../packages/holdfast/src/client/client.ts';
import type { Token } from '../../../packages/holdfast/src/model/token.ts';
import { faultyBackend } from '../../../packages/holdfast/src/testing/faults.ts';
import {
  type CallNumbers,
  dropRequest,
  dropResponse,
  pass,
} from '../../../packages/holdfast/src/testing/verdicts.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { repeatLostWrites } from '../../suites/simulation/planted-bugs.ts';

const GIVE_UP_MS = 3_600_000;
/** Long enough for a lock request to join its queue, even if the first attempts are lost. */
const WAIT_MS = 60_000;

/** Selects the requests that fail, by index, and whether they reach the backend. */
interface Loss {
  readonly from: number;
  readonly count: number;
  readonly arrives: boolean;
}

const NO_LOSS: Loss = { from: 0, count: 0, arrives: true };

/**
 * Each store has a reliable `backend` for checking results, and a `faulty` wrapper that the clients
 * connect through.
 */
const STORES = {
  async memory(clock: ManualClock) {
    const backend = openMemoryBackend({ clock, random: seededRandom(1) });
    const faulty = faultyBackend(backend, { clock });
    return { backend, faulty, connect: (): Backend => faulty };
  },
  async etcd(clock: ManualClock) {
    const time = { clock, random: seededRandom(1) };
    const kv = createFakeKv(time);
    const faulty = faultyKv(kv, { clock });
    return { backend: etcdBackend(kv, time), faulty, connect: () => etcdBackend(faulty, time) };
  },
};

type Outcome = Readonly<Record<string, string>>;

/**
 * Describes each token as higher or lower than the previous one, since exact values vary between
 * runs.
 */
class Tokens {
  #newest: Token = 0;

  describe(token: Token | undefined): string {
    if (token === undefined) return 'none';
    if (token === this.#newest) return 'the same token';
    const isHigher = token > this.#newest;
    this.#newest = token;
    return isHigher ? 'a higher token' : 'a lower token';
  }
}

/**
 * Runs the sequence and returns everything that a user can observe: the result of each call, and
 * the keys left in the store.
 */
async function outcome(
  store: keyof typeof STORES,
  { from, count, arrives }: Loss,
  plant = (backend: Backend) => backend,
): Promise<{ readonly seen: Outcome; readonly requests: number; readonly hits: number }> {
  const clock = new ManualClock();
  const { backend, faulty, connect } = await STORES[store](clock);
  const verdict = arrives ? dropResponse() : dropRequest();
  const fault = faulty.inject(({ number }: CallNumbers) =>
    number > from && number <= from + count ? verdict : pass,
  );
  const clients = ['a', 'b'].map((holder, i) => {
    return new LockClient(plant(connect()), {
      clock,
      random: seededRandom(i + 7),
      ttl: 600_000,
      holder,
      log: () => {},
    });
  });
  let done = false;
  const seen: Record<string, string> = {};
  const running = sequence(clock, clients[0]!, clients[1]!, seen)
    .catch((error: unknown) => {
      seen.failed = String(error);
    })
    .finally(() => {
      done = true;
    });
  await settle();
  while (!done && clock.now() < GIVE_UP_MS) {
    clock.advanceTo(clock.nextAlarmAt() ?? GIVE_UP_MS);
    await settle();
  }
  if (done) await running;
  else seen.failed = 'the sequence did not finish';
  const all = { prefix: '', limit: 1_000 };
  seen.keys = (await backend.records(all)).items.map(({ key }) => key).join(' ');
  seen.queues = (await backend.queues(all)).items.map(({ name }) => name).join(' ');
  // Each lock request and each write uses up one token, so the last token counts them. That doesn't
  // work on etcd, where other transactions use up tokens too.
  if (store === 'memory')
    seen['lock requests and writes'] = String((await backend.status()).lastToken);
  await backend.close();
  return { seen, requests: faulty.calls(), hits: fault.hits };
}

/** Waits a few event loop turns, because a backend may yield before it responds. */
async function settle(): Promise<void> {
  for (let turns = 0; turns < 3; turns++) await nextTurn();
}

async function sequence(
  clock: ManualClock,
  a: LockClient,
  b: LockClient,
  seen: Record<string, string>,
): Promise<void> {
  const tokens = new Tokens();
  const first = await a.acquire('lock');
  seen['lock, first'] = tokens.describe(first.token);
  const waiting = b.acquire('lock');
  await sleep(clock, WAIT_MS);
  await first.release();
  const second = await waiting;
  seen['lock, second'] = tokens.describe(second.token);
  await second.release();
  const leader = await a.election('chair').campaign({ value: '1' });
  seen.leader = tokens.describe(leader.token);
  await leader.proclaim('2');
  seen.proclaimed = tokens.describe((await b.election('chair').leader())?.token);
  await leader.resign();
  seen.counted = String(await a.counter('count').add(5));
  seen['counted again'] = String(await a.counter('count').add(5));
  const stock = a.stock('seats');
  await stock.add(10);
  const share = await stock.share(4);
  seen.refilled = `${tokens.describe(share.token)}, ${await stock.refill(share, 2)} units`;
  await stock.release(share);
  const lost = await stock.share(4);
  seen.reclaimed = `${await stock.reclaim(lost.id, () => 1)}`;
  seen.free = `${(await stock.inspect()).free}`;
  for (let i = 0; i < 2; i++) {
    await a.transact(async (transaction) => {
      const record = await transaction.get('account');
      transaction.put('account', String(Number(record?.value ?? 0) + 7));
    });
  }
  seen.account = await a.transact(async (transaction) => (await transaction.get('account'))!.value);
  const many = await b.acquire(['x', 'y']);
  seen['multi-lock'] = tokens.describe(many.token);
  await many.release();
  const reader = await a.readWriteLock('rw').acquire('read');
  seen.reader = tokens.describe(reader.token);
  await reader.release();
  const permit = await b.semaphore('permits', 2).acquire();
  seen.permit = tokens.describe(permit.token);
  await permit.release();
  const member = await b.group('group').join({ value: 'b' });
  seen.member = tokens.describe(member.token);
  await member.leave();
  seen.unique = tokens.describe((await a.unique('name').claim('ada')).token);
  const cell = a.cell('cell');
  seen.cell = (await cell.compareAndSet(0, 'x')) === undefined ? 'conflict' : 'set';
  const last = await a.acquire('lock');
  seen['lock, last'] = tokens.describe(last.token);
  await last.release();
  // Wait for releases, which continue in the background if the backend doesn't respond.
  await sleep(clock, 2 * WAIT_MS);
}

function differences(wanted: Outcome, seen: Outcome): string[] {
  const names = new Set([...Object.keys(wanted), ...Object.keys(seen)]);
  return [...names]
    .filter((name) => wanted[name] !== seen[name])
    .map((name) => `${name}: ${seen[name]} instead of ${wanted[name]}`);
}

export const experiment: Experiment = {
  about: "losing the response to a request doesn't change the result or apply anything twice",
  async run({ log }: Context): Promise<Report> {
    const results = { runs: 0, 'runs without their fault': 0, 'runs that differ': 0 };
    let wrongControls = 0;
    for (const store of ['memory', 'etcd'] as const) {
      const { seen: wanted, requests } = await outcome(store, NO_LOSS);
      if (wanted.failed) throw new Error(`without a fault: ${wanted.failed}`);
      log(`${store}, ${requests} messages: ${JSON.stringify(wanted)}`);
      for (const loss of allLosses(requests)) {
        const { seen, hits } = await outcome(store, loss);
        const found = differences(wanted, seen);
        results.runs++;
        if (hits === 0) results['runs without their fault']++;
        if (found.length > 0 && results['runs that differ']++ < 10)
          log(`${store}, ${JSON.stringify(loss)}: ${found.join('; ')}`);
        if (store !== 'memory' || loss.count > 1 || !loss.arrives) continue;
        if (differences(wanted, (await outcome(store, loss, repeatLostWrites)).seen).length > 0)
          wrongControls++;
      }
    }
    const broke = wrongControls > 0;
    return {
      ok: results['runs that differ'] === 0 && results['runs without their fault'] === 0 && broke,
      results,
      control: { broke, 'runs that differ': wrongControls },
    };
  },
};

function* allLosses(requests: number): Iterable<Loss> {
  for (const arrives of [true, false]) {
    for (const count of [1, 2, 3]) {
      for (let from = 0; from < requests; from++) yield { from, count, arrives };
    }
  }
}
