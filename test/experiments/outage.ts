/**
 * Makes the authority unavailable for five minutes during calls of every kind. Each call must end
 * within 100 ms after its `wait` or signal, `close` must take at most 2 s, and everything must work
 * again afterwards without a restart.
 *
 * One part simulates an authority that refuses connections and one that does not answer. The other
 * part stops and kills a real server. The control calls the engine directly, without limits.
 */
import { once } from 'node:events';
import { join } from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Context, Experiment, Report } from '../../scripts/experiment.ts';
import { ManualClock, sleep } from '../../src/base/clock.ts';
import { systemClock } from '../../src/base/node/system.ts';
import { seededRandom } from '../../src/base/random.ts';
import { Client, connect } from '../../src/client/client.ts';
import type { Kv } from '../../src/kv/contract.ts';
import { openMemoryKv } from '../../src/kv/memory/kv.ts';
import { HoldfastError } from '../../src/model/errors.ts';
import { KvWrapper } from '../suites/kv/kv-wrapper.ts';
import { freePort } from '../support/servers/daemon.ts';
import { serving } from '../support/servers/holdfast.ts';
import { checkRecovery, measureClose, measureLimits, type Outage } from './outage/measure.ts';

const OUTAGE_MS = 300_000;
const STOPPED_MS = 15_000;

type Availability = 'available' | 'refuses' | 'silent';

/** An engine that can become unavailable. */
class InterruptibleEngine extends KvWrapper {
  mode: Availability = 'available';
  override range: Kv['range'] = (...given) => this.#send(() => this.inner.range(...given));
  override txn: Kv['txn'] = (...given) => this.#send(() => this.inner.txn(...given));
  override grantLease: Kv['grantLease'] = (...given) =>
    this.#send(() => this.inner.grantLease(...given));
  override keepAlive: Kv['keepAlive'] = (id) => this.#send(() => this.inner.keepAlive(id));
  override revokeLease: Kv['revokeLease'] = (id) => this.#send(() => this.inner.revokeLease(id));
  override async close(): Promise<void> {}

  #send<T>(request: () => Promise<T>): Promise<T> {
    if (this.mode === 'available') return request();
    if (this.mode === 'silent') return new Promise(() => {});
    const cause = new Error('connect ECONNREFUSED');
    return Promise.reject(new HoldfastError('unavailable', 'cannot be reached', { cause }));
  }
}

export const experiment: Experiment = {
  about:
    'the authority gone for 5 minutes: calls end within their limits, and work again afterwards',
  async run(context: Context): Promise<Report> {
    let violations = 0;
    const violate = (what: string): void => {
      violations++;
      context.log(what);
    };
    const results: Record<string, number> = {};
    let hanging = 0;
    for (const mode of ['refuses', 'silent'] as const) {
      const { lateMs, closeMs, pending } = await simulate(context.seed, mode, violate);
      results[`authority ${mode}: latest end after its limit, ms`] = Math.round(lateMs);
      results[`authority ${mode}: close, ms`] = Math.round(closeMs);
      hanging += pending;
    }
    for (const how of ['SIGSTOP', 'SIGKILL'] as const) {
      const { lateMs, closeMs } = await interruptServer(context, how, violate);
      results[`server after ${how}: latest end after its limit, ms`] = Math.round(lateMs);
      results[`server after ${how}: close, ms`] = Math.round(closeMs);
    }
    return {
      ok: violations === 0 && hanging > 0,
      results: { ...results, violations },
      control: { broke: hanging > 0, 'engine calls that hang after five minutes': hanging },
    };
  },
};

async function simulate(seed: number, mode: Availability, violate: (what: string) => void) {
  const clock = new ManualClock();
  const engine = await openMemoryKv({ clock, random: seededRandom(seed) });
  const interruptible = new InterruptibleEngine(engine);
  let clients = 0;
  const outage: Outage = {
    clock,
    toleranceMs: 100,
    violate: (what) => violate(`authority ${mode}: ${what}`),
    connect: (holder, ttl = '10s') => {
      const random = seededRandom(seed + ++clients);
      return new Client(interruptible, { clock, random, holder, ttl });
    },
  };
  const finish = async <T>(work: Promise<T>): Promise<T> => {
    let settled = false;
    const done = (): void => {
      settled = true;
    };
    work.then(done, done);
    for (await nextTurn(); !settled; await nextTurn()) {
      const next = clock.nextAlarmAt();
      if (next === undefined) throw new Error('the work waits, and no timer is set');
      clock.advanceTo(next);
    }
    return await work;
  };
  const [warm, cold, closing, opening] = ['warm', 'cold', 'closing', 'opening'].map((name) =>
    outage.connect(name),
  );
  await finish(Promise.all([warm!.session(), closing!.session()]));
  const holder = await finish(outage.connect('holder', '1h').lock('line').acquire());
  const waiter = warm!.lock('line').acquire();
  await finish(sleep(clock, 1_000));
  interruptible.mode = mode;
  let pending = 0;
  if (mode === 'silent') {
    pending = 1;
    void interruptible.range({ key: Uint8Array.of(1) }).then(() => pending--);
  }
  const begunMs = clock.now();
  const lateMs = await finish(measureLimits(outage, [warm!, cold!]));
  const closeMs = await finish(measureClose(outage, [closing!, opening!]));
  // A call without a limit lasts as long as the outage.
  const patient = cold!.lock('free').acquire();
  await finish(sleep(clock, begunMs + OUTAGE_MS - clock.now()));
  interruptible.mode = 'available';
  await finish(patient.then((grant) => grant.release()));
  await finish(checkRecovery(outage, [warm!, cold!]));
  await finish(holder.release());
  // The waiter lost its session during the outage and joined the queue again.
  await finish(waiter.then((grant) => grant.release()));
  await finish(Promise.all([warm!.close(), cold!.close()]));
  await engine.close();
  return { lateMs, closeMs, pending };
}

/** Stops a real server for longer than a TTL, or kills and restarts it. */
async function interruptServer(
  { scratch, cleanup }: Context,
  how: 'SIGSTOP' | 'SIGKILL',
  violate: (what: string) => void,
) {
  const port = await freePort();
  const args = ['--engine', `file:${join(scratch, how)}`, '--listen', String(port)];
  let server = await serving(args);
  cleanup(() => server.child.kill('SIGKILL'));
  const opened = async (holder: string): Promise<Client> => {
    const client = await connect(`etcd://127.0.0.1:${port}`, { holder });
    cleanup(() => client.close());
    return client;
  };
  const clients = await Promise.all(['warm', 'cold', 'closing', 'opening'].map(opened));
  const [warm, cold, closing, opening] = clients as [Client, Client, Client, Client];
  await Promise.all([warm.session(), closing.session()]);
  const outage: Outage = {
    clock: systemClock,
    // Other load on the machine delays both processes.
    toleranceMs: 400,
    violate: (what) => violate(`server after ${how}: ${what}`),
    connect: () => warm,
  };
  server.child.kill(how);
  if (how === 'SIGKILL') await once(server.child, 'close');
  const begunMs = systemClock.now();
  const lateMs = await measureLimits(outage, [warm, cold]);
  const closeMs = await measureClose(outage, [closing, opening]);
  if (how === 'SIGKILL') server = await serving(args);
  else {
    await sleep(systemClock, begunMs + STOPPED_MS - systemClock.now());
    server.child.kill('SIGCONT');
  }
  await checkRecovery(outage, [warm, cold]);
  return { lateMs, closeMs };
}
