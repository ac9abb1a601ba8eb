/**
 * Real processes transfer money and share a schedule, using only the public lock and guard APIs.
 * They're paused, killed, and redeployed while their backend restarts and fails over. Money must
 * never be lost or duplicated, and a scheduled run must never commit twice. Transfers and runs must
 * resume after each fault. The money lives in a separate database, called the bank.
 *
 * - `--backend` picks a backend to start (see `support/backends.ts`). If you pass a URL instead,
 *   faults only affect the processes.
 * - `--bank` picks the database. Only `mongodb-cluster` gets faults too: it has three members, and
 *   its primary steps down.
 * - `--background` makes clients release locks in the background.
 *
 * Without `--backend` or `--bank`, the bank is PostgreSQL, followed by MySQL and MongoDB with locks
 * in the same kind of database, and a MongoDB cluster with locks in Redis. A short run injects each fault once. A long run lasts five minutes per backend, unless
 * you pass `--seconds`.
 *
 * Control: the same processes and locks without the guard, so a paused holder overwrites newer
 * balances.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { startMongoCluster } from '#support/servers/mongodb-cluster.ts';
import { STORE_PACKAGES, type StoreName } from '#support/stores/index.ts';
import { seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import { withoutCredentials } from '../../../packages/holdfast/src/base/url.ts';
import type { Context, Experiment } from '../../../scripts/experiment.ts';
import {
  BACKEND_PACKAGES,
  chooseBackends,
  type Faults,
  REDIS_PACKAGES,
  type RunningBackend,
  withBackend,
} from '../support/backends.ts';
import { type Audit, type Bank, openBank } from './chaos/bank.ts';
import { Fleet } from './chaos/fleet.ts';

const BANKS = ['postgres', 'mysql', 'mongodb', 'mongodb-cluster'] as const;
type BankName = (typeof BANKS)[number];
const OTHER_RUNS: readonly (readonly [backend: string, bank: BankName])[] = [
  ['mariadb', 'mysql'],
  ['mysql', 'mysql'],
  ['mongodb', 'mongodb'],
  ['redis', 'mongodb-cluster'],
];
/**
 * MongoDB's primary steps down this many times in a row, so that it's likely to interrupt an open
 * transaction.
 */
const STEP_DOWNS = 4;
const LONG_SECONDS = 300;
/**
 * The control may need several pauses, because a stale write is harmless if the balances happen to
 * match again.
 */
const CONTROL_PAUSES_MAX = 3;

export const experiment: Experiment = {
  about: "bank transfers don't lose money during pauses, crashes, deployments, and failovers",
  needs: { ...BACKEND_PACKAGES, ...REDIS_PACKAGES, ...STORE_PACKAGES, mariadbd: 'mariadb-server' },
  async run(context) {
    const results: Record<string, number> = {};
    const control: Record<string, number> = {};
    let ok = true;
    let broke = true;
    for (const [target, store] of chooseRuns(context)) {
      const name = `${withoutCredentials(target)}, money in ${store}`;
      context.log(`on ${name}`);
      await withBackend(context, target, async (backend, own) => {
        const { events, audit } = await runGuarded(own, backend, store);
        const harm = await runUnguarded(own, backend, store);
        for (const [what, count] of Object.entries({ ...events, ...audit }))
          results[`${name}: ${what}`] = count;
        for (const [what, count] of Object.entries(harm)) control[`${name}: ${what}`] = count;
        ok &&=
          Object.values(events).every((count) => count > 0) &&
          Object.values(audit).every((count) => count === 0);
        broke &&= harm['money lost or made'] > 0 && harm['runs committed twice'] > 0;
      });
    }
    return { ok: ok && broke, results, control: { broke, ...control } };
  },
};

function chooseRuns(context: Context): (readonly [backend: string, bank: BankName])[] {
  const { bank, backend } = context.options;
  const store = BANKS.find((name) => name === (bank ?? 'postgres'));
  if (!store) throw new Error(`--bank is one of ${BANKS.join(', ')}`);
  const runs = chooseBackends(context, ['redis', 'valkey']).map((name) => [name, store] as const);
  return bank || backend ? runs : [...runs, ...OTHER_RUNS];
}

async function startBank(
  context: Context,
  name: BankName,
): Promise<Bank & { store: StoreName; faults?: Faults }> {
  if (name !== 'mongodb-cluster') return { ...(await openBank(context, name)), store: name };
  const cluster = await startMongoCluster(context);
  const stepDowns = async (): Promise<void> => {
    for (let count = 0; count < STEP_DOWNS; count++) {
      await cluster.stepDown();
      await pause(1_000);
    }
  };
  const faults = { [`${STEP_DOWNS} step-downs of the bank`]: stepDowns };
  return { ...(await openBank(context, 'mongodb', cluster.url)), store: 'mongodb', faults };
}

/**
 * Runs the workload through every fault, and throws if it doesn't resume after one. The caller
 * checks that every count in `events` is above zero.
 */
async function runGuarded(
  context: Context,
  backend: RunningBackend,
  name: BankName,
): Promise<{
  readonly events: Record<string, number>;
  readonly audit: Audit;
}> {
  const { long, options, seed, log } = context;
  const random = seededRandom(seed);
  const bank = await startBank(context, name);
  const fleet = await Fleet.start(context, {
    backendUrl: backend.url,
    store: bank.store,
    bankUrl: bank.url,
    isGuarded: true,
  });
  const faults = { ...fleet.faults, ...backend.faults, ...bank.faults };
  const counts: Record<string, number> = {};
  const untilMs = performance.now() + 1_000 * Number(options.seconds ?? (long ? LONG_SECONDS : 0));
  const notMade = Object.keys(faults);
  let recoveryMs = 0;
  while (notMade.length > 0 || performance.now() < untilMs) {
    const fault = notMade.shift() ?? random.pick(Object.keys(faults));
    await pause(random.integer(0, 500));
    await faults[fault]!();
    const tookMs = await fleet.waitForProgress(`after the fault "${fault}"`);
    log(`${fault}: the workload resumed after ${tookMs} ms`);
    recoveryMs = Math.max(recoveryMs, tookMs);
    counts[fault] = (counts[fault] ?? 0) + 1;
  }
  await fleet.stop();
  const events = {
    ...counts,
    transfers: fleet.transfers.length,
    'scheduled runs': fleet.runs,
    'stale writes rejected': fleet.refusals,
    'longest recovery, ms': recoveryMs,
  };
  return {
    events,
    audit: await bank.audit(fleet.transfers),
  };
}

async function runUnguarded(
  context: Context,
  backend: RunningBackend,
  name: BankName,
): Promise<Audit> {
  const bank = await startBank(context, name);
  const fleet = await Fleet.start(context, {
    backendUrl: backend.url,
    store: bank.store,
    bankUrl: bank.url,
    isGuarded: false,
  });
  for (let pauses = 0; pauses < CONTROL_PAUSES_MAX; pauses++) {
    await fleet.pauseIn('transfer');
    await fleet.waitForProgress('in the control');
    if ((await bank.audit([]))['money lost or made'] > 0) break;
  }
  for (let pauses = 0; pauses < CONTROL_PAUSES_MAX; pauses++) {
    await fleet.pauseIn('run');
    await fleet.waitForProgress('in the control');
    if ((await bank.audit([]))['runs committed twice'] > 0) break;
  }
  await fleet.stop();
  return await bank.audit(fleet.transfers);
}
