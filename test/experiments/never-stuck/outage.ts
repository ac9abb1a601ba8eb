/**
 * Takes the backend down for five minutes while making every kind of call. Each call must settle
 * within 100 ms of its `waitTimeout` or abort signal, and `close` must take at most 2 s. Afterward,
 * everything must work again without a restart.
 *
 * The first part simulates backends that refuse connections or never respond. The second pauses and
 * kills a real etcd. The control calls the backend directly, without timeouts.
 */

import { setImmediate as nextTurn } from 'node:timers/promises';
import { startEtcd } from '#support/servers/etcd.ts';
import { openMemoryBackend } from '../../../packages/holdfast/src/backend/memory.ts';
import { ManualClock, sleep } from '../../../packages/holdfast/src/base/clock.ts';
import { systemClock } from '../../../packages/holdfast/src/base/node/system.ts';
import { seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import { connect, LockClient } from '../../../packages/holdfast/src/client/client.ts';
import { faultyBackend } from '../../../packages/holdfast/src/testing/faults.ts';
import { dropRequest, failWith } from '../../../packages/holdfast/src/testing/verdicts.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { keepSession } from '../../suites/primitives/world.ts';
import { checkRecovery, measureClose, measureLimits, type Outage } from './outage/measure.ts';

const OUTAGE_MS = 300_000;
const STOPPED_MS = 15_000;

const VERDICTS = { refuses: failWith('unavailable'), silent: dropRequest(OUTAGE_MS + 1) };

export const experiment: Experiment = {
  about:
    'calls respect their timeouts during a five-minute backend outage, and work again afterward',
  needs: { etcd: 'etcd-server' },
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
      results[`backend ${mode}: latest end after its limit, ms`] = Math.round(lateMs);
      results[`backend ${mode}: close, ms`] = Math.round(closeMs);
      hanging += pending;
    }
    for (const how of ['SIGSTOP', 'SIGKILL'] as const) {
      const { lateMs, closeMs } = await interruptEtcd(context, how, violate);
      results[`etcd after ${how}: latest end after its limit, ms`] = Math.round(lateMs);
      results[`etcd after ${how}: close, ms`] = Math.round(closeMs);
    }
    return {
      ok: violations === 0 && hanging > 0,
      results: { ...results, violations },
      control: { broke: hanging > 0, 'backend calls that hang after five minutes': hanging },
    };
  },
};

async function simulate(
  seed: number,
  mode: keyof typeof VERDICTS,
  violate: (what: string) => void,
) {
  const clock = new ManualClock();
  const backend = openMemoryBackend({ clock, random: seededRandom(seed) });
  const interruptible = faultyBackend(backend, { clock });
  let clients = 0;
  const outage: Outage = {
    clock,
    toleranceMs: 100,
    violate: (what) => violate(`backend ${mode}: ${what}`),
    connect: (holder, ttl = '10s') => {
      const random = seededRandom(seed + ++clients);
      return new LockClient(interruptible, { clock, random, holder, ttl, log: () => {} });
    },
  };
  const finish = async <T>(promise: Promise<T>): Promise<T> => {
    let settled = false;
    const done = (): void => {
      settled = true;
    };
    promise.then(done, done);
    for (await nextTurn(); !settled; await nextTurn()) {
      // Wait one more turn of the event loop, because a client yields once while it's closing.
      await nextTurn();
      if (settled) break;
      const next = clock.nextAlarmAt();
      if (next === undefined) throw new Error('the work waits, and no timer is set');
      clock.advanceTo(next);
    }
    return await promise;
  };
  const [warm, cold, closing, opening] = ['warm', 'cold', 'closing', 'opening'].map((name) =>
    outage.connect(name),
  );
  await finish(Promise.all([keepSession(warm!), keepSession(closing!)]));
  const holder = await finish(outage.connect('holder', '1h').acquire('queue'));
  const waiter = warm!.acquire('queue');
  await finish(sleep(clock, 1_000));
  const fault = interruptible.inject(() => VERDICTS[mode]);
  if (mode === 'refuses') interruptible.cutStreams();
  let pendingCalls = 1;
  void Promise.allSettled([interruptible.status()]).then(() => pendingCalls--);
  const begunMs = clock.now();
  const lateMs = await finish(measureLimits(outage, [warm!, cold!]));
  const closeMs = await finish(measureClose(outage, [closing!, opening!]));
  // A call without a timeout should wait out the whole outage, and then succeed.
  const patient = cold!.acquire('free');
  await finish(sleep(clock, begunMs + OUTAGE_MS - clock.now()));
  const pending = pendingCalls;
  fault.uninstall();
  if (fault.hits <= 1) outage.violate('no request of a client met the outage');
  await finish(patient.then((grant) => grant.release()));
  await finish(checkRecovery(outage, [warm!, cold!]));
  await finish(holder.release());
  // The waiter lost its session during the outage, so it must have rejoined the queue by itself.
  await finish(waiter.then((grant) => grant.release()));
  await finish(Promise.all([warm!.close(), cold!.close()]));
  await backend.close();
  return { lateMs, closeMs, pending };
}

/** Pauses etcd for longer than a TTL, or kills and restarts it. */
async function interruptEtcd(
  { cleanup }: Context,
  how: 'SIGSTOP' | 'SIGKILL',
  violate: (what: string) => void,
) {
  let etcd = await startEtcd();
  cleanup(() => etcd.stop());
  const opened = async (holder: string): Promise<LockClient> => {
    const client = await connect(`etcd://127.0.0.1:${etcd.port}`, { holder });
    cleanup(() => client.close());
    return client;
  };
  const clients = await Promise.all(['warm', 'cold', 'closing', 'opening'].map(opened));
  const [warm, cold, closing, opening] = clients as [
    LockClient,
    LockClient,
    LockClient,
    LockClient,
  ];
  await Promise.all([keepSession(warm), keepSession(closing)]);
  const outage: Outage = {
    clock: systemClock,
    // Allow more than in the simulation, because other load can delay both etcd and this process.
    toleranceMs: 400,
    violate: (what) => violate(`etcd after ${how}: ${what}`),
    connect: () => warm,
  };
  await (how === 'SIGKILL' ? etcd.kill() : etcd.stopProcess());
  const begunMs = systemClock.now();
  const lateMs = await measureLimits(outage, [warm, cold]);
  const closeMs = await measureClose(outage, [closing, opening]);
  if (how === 'SIGKILL') etcd = await etcd.restart();
  else {
    await sleep(systemClock, begunMs + STOPPED_MS - systemClock.now());
    etcd.signal('SIGCONT');
  }
  await checkRecovery(outage, [warm, cold]);
  return { lateMs, closeMs };
}
