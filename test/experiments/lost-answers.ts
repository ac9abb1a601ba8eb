/**
 * Breaks the connection at each request of a sequence in turn, after the commit and before the
 * answer. Every recipe must give the same result as without the fault: tokens that rise, the same values, and the
 * same changes of keys. Commits are not counted: after a lost answer a claim needs up to two more, to cancel the copies of
 * its request and to confirm that it holds.
 *
 * The control retries like a naive client.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Context, Experiment, Report, Results } from '../../scripts/experiment.ts';
import { text, utf8 } from '../../src/base/bytes.ts';
import { ManualClock, sleep } from '../../src/base/clock.ts';
import { seededRandom } from '../../src/base/random.ts';
import { Client } from '../../src/client/client.ts';
import type { Kv } from '../../src/kv/contract.ts';
import { openMemoryKv } from '../../src/kv/memory/kv.ts';
import { fromKey } from '../../src/kv/model/range.ts';
import { HoldfastError } from '../../src/model/errors.ts';
import type { Token } from '../../src/model/token.ts';
import { KvWrapper } from '../suites/kv/kv-wrapper.ts';
import { PLANTED_BUGS } from '../suites/simulation/planted-bugs.ts';
import type { WrapEngine } from '../suites/simulation/world.ts';

const GIVE_UP_MS = 3_600_000;
/** Until then a claim has joined its line, also if its first requests were lost. */
const WAIT_MS = 60_000;

/** Selects the requests that fail, by index, and whether they reach the engine. */
interface Loss {
  readonly from: number;
  readonly count: number;
  readonly arrives: boolean;
}

class Connection {
  requests = 0;
  readonly loss: Loss | undefined;

  constructor(loss: Loss | undefined) {
    this.loss = loss;
  }

  async pass<T>(send: () => Promise<T>): Promise<T> {
    const { loss } = this;
    const index = this.requests++;
    const lost = loss !== undefined && index >= loss.from && index < loss.from + loss.count;
    const answer = !lost || loss.arrives ? await send() : undefined;
    if (!lost) return answer as T;
    throw new HoldfastError('unavailable', 'the answer was lost', { outcome: 'unknown' });
  }
}

function behindConnection(engine: Kv, connection: Connection): Kv {
  return new (class extends KvWrapper {
    override range: Kv['range'] = (...given) => connection.pass(() => engine.range(...given));
    override txn: Kv['txn'] = (...given) => connection.pass(() => engine.txn(...given));
    override grantLease: Kv['grantLease'] = (...given) =>
      connection.pass(() => engine.grantLease(...given));
    override async close(): Promise<void> {}
  })(engine);
}

type Outcome = Readonly<Record<string, string>>;

/** Describes tokens by their order. */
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
  loss: Loss | undefined,
  wrap: WrapEngine = (engine) => engine,
): Promise<{ readonly seen: Outcome; readonly requests: number }> {
  const clock = new ManualClock();
  const engine = await openMemoryKv({ clock, random: seededRandom(1) });
  const connection = new Connection(loss);
  const clients = ['a', 'b'].map((holder, i) => {
    const line = wrap(behindConnection(engine, connection), clock as never);
    return new Client(line, {
      clock,
      random: seededRandom(i + 7),
      ttl: 600_000,
      holder,
      log: () => {},
    });
  });
  let done = false;
  const seen: Record<string, string> = {};
  const work = sequence(clock, clients[0]!, clients[1]!, seen)
    .catch((error: unknown) => {
      seen.failed = String(error);
    })
    .finally(() => {
      done = true;
    });
  await nextTurn();
  while (!done && clock.now() < GIVE_UP_MS) {
    clock.advanceTo(clock.nextAlarmAt() ?? GIVE_UP_MS);
    await nextTurn();
  }
  if (done) await work;
  else seen.failed = 'the sequence did not finish';
  const { kvs } = await engine.range({ ...fromKey(utf8('\0')), keysOnly: true });
  Object.assign(seen, await countChanges(engine));
  seen.keys = kvs
    .map(({ key }) => text(key))
    .filter((key) => !key.includes('/attempt/') && !key.endsWith('/authority'))
    .join(' ');
  await engine.close();
  return { seen, requests: connection.requests };
}

/** Counts how often keys were created, changed and deleted in the whole history. */
async function countChanges(engine: Kv): Promise<Outcome> {
  const { header } = await engine.txn({ success: [{ type: 'put', key: utf8('end') }] });
  const counts = { created: 0, changed: 0, deleted: 0 };
  for await (const { events } of engine.watch({ ...fromKey(utf8('\0')), startRevision: 1 })) {
    for (const { type, kv } of events) {
      const key = text(kv.key);
      if (key.includes('/attempt/')) continue;
      const isConfirmation = kv.version === 2 && /^(lock|x|y|rw)\b/.test(key);
      if (type === 'delete') counts.deleted++;
      else if (kv.version === 1) counts.created++;
      else if (!isConfirmation) counts.changed++;
    }
    if (events.at(-1)?.kv.modRevision === header.revision) break;
  }
  return Object.fromEntries(
    Object.entries(counts).map(([how, count]) => [`keys ${how}`, String(count)]),
  );
}

async function sequence(
  clock: ManualClock,
  a: Client,
  b: Client,
  seen: Record<string, string>,
): Promise<void> {
  const tokens = new Tokens();
  const first = await a.lock('lock').acquire();
  seen['lock, first'] = tokens.describe(first.token);
  const waiting = b.lock('lock').acquire();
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
      const kv = await transaction.get('account');
      transaction.put('account', String(Number(kv ? text(kv.value) : '0') + 7));
    });
  }
  seen.account = await a.transact(async (transaction) =>
    text((await transaction.get('account'))!.value),
  );
  const many = await b.locks(['x', 'y']).acquire();
  seen['multi-lock'] = tokens.describe(many.token);
  await many.release();
  const reader = await a.readWriteLock('rw').acquire('read');
  seen.reader = tokens.describe(reader.token);
  await reader.release();
  const permit = await b.semaphore('permits', 2).acquire();
  // The slot is chosen at random, and lost answers change the order of the random numbers.
  seen.permit = tokens.describe(permit.token);
  await permit.release();
  const member = await b.group('group').join({ value: 'b' });
  seen.member = tokens.describe(member.token);
  await member.leave();
  seen.unique = tokens.describe((await a.unique('name').claim('ada')).token);
  const cell = a.cell('cell');
  seen.cell = (await cell.compareAndSet(0, 'x')) === undefined ? 'conflict' : 'set';
  const last = await a.lock('lock').acquire();
  seen['lock, last'] = tokens.describe(last.token);
  await last.release();
  // Releases continue in the background if the authority does not answer.
  await sleep(clock, WAIT_MS);
}

function differences(wanted: Outcome, seen: Outcome): string[] {
  const names = new Set([...Object.keys(wanted), ...Object.keys(seen)]);
  return [...names]
    .filter((name) => wanted[name] !== seen[name])
    .map((name) => `${name}: ${seen[name]} instead of ${wanted[name]}`);
}

export const experiment: Experiment = {
  about: 'an answer lost at every request: same tokens, same values, nothing done twice',
  async run({ log }: Context): Promise<Report> {
    const { seen: wanted, requests } = await outcome(undefined);
    for (const [name, value] of Object.entries(wanted)) log(`${name}: ${value}`);
    let runs = 0;
    let wrong = 0;
    for (const arrives of [true, false]) {
      for (const count of [1, 2, 3]) {
        for (let from = 0; from < requests; from++) {
          const { seen } = await outcome({ from, count, arrives });
          const found = differences(wanted, seen);
          runs++;
          if (found.length === 0) continue;
          if (wrong++ < 10) {
            const what = arrives ? 'answers' : 'requests';
            log(`${count} ${what} lost from request ${from}: ${found.join('; ')}`);
          }
        }
      }
    }
    const control = await runControl(wanted, requests);
    return {
      ok: wrong === 0 && !('failed' in wanted) && control.broke === true,
      results: { 'requests in the sequence': requests, runs, 'runs that differ': wrong },
      control,
    };
  },
};

/** The control: a client that does not recognise its own earlier attempt. */
async function runControl(wanted: Outcome, requests: number): Promise<Results> {
  const bug = PLANTED_BUGS.find(({ name }) => name.startsWith('an addition is repeated'));
  if (!bug) throw new Error('the bug for the control is not there');
  let wrong = 0;
  for (let from = 0; from < requests; from++) {
    const { seen } = await outcome({ from, count: 1, arrives: true }, bug.wrap);
    if (differences(wanted, seen).length > 0) wrong++;
  }
  return { broke: wrong > 0, 'runs that differ': wrong };
}
