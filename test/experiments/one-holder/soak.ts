/**
 * Looks for leaks by running an application for a long time under the faults from `prove chaos`. It
 * uses locks, a leader, schedules, and jobs, and keeps using new names.
 *
 * Nothing may be lost or duplicated. The heap and the backend may grow by at most 20% from the
 * middle third of the run to the last. We measure the heap in a process that's never killed.
 *
 * Faults that lose data would hide leaks, so they stop after the first sixth of the run. On
 * PostgreSQL, we then block `vacuum` for another sixth by keeping a transaction open.
 *
 * PostgreSQL and Redis run concurrently unless you pick one with `--backend`. A long run takes 30
 * minutes unless you pass `--seconds`. A short run injects each fault once and doesn't check
 * growth, because histories and tables take minutes to reach their full size.
 *
 * The control has no faults but never releases its order locks, so the heap and backend must grow.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import type { Context, Experiment, Results } from '../../../scripts/experiment.ts';
import { type RunningBackend, withBackend } from '../support/backends.ts';
import { type Bank, openBank } from './chaos/bank.ts';
import { Fleet } from './chaos/fleet.ts';
import type { Entry, Event } from './chaos/messages.ts';
import { type Figure, type Period, Recording, splitInThirds } from './soak/recording.ts';
import { connectPostgres } from './soak/sizes.ts';

const BACKENDS = ['postgres', 'redis'];
const LISTS = ['orders', 'relay', 'imports', 'reports'];
const BOUNDED: readonly Figure[] = ['heap, kB', 'backend, kB', 'backend, entries'];
const GROWTH_MAX = 1.2;
const LONG_SECONDS = 1_800;
/**
 * The control runs until its heap has grown by this factor, which takes longer on a busy machine.
 */
const CONTROL_FACTOR = 3;
const CONTROL_MS_MAX = 180_000;
/**
 * How long the guard retains its rows. That's longer than any lock is held or any process is
 * paused, but short enough for the tables to reach their full size in the first third of the run.
 */
const KEEP_MS = 120_000;
/** The longest gap between two faults in a long run. */
const QUIET_MS_MAX = 20_000;

export const experiment: Experiment = {
  about:
    "a long run with faults and a stream of new lock names doesn't lose data or leak memory or storage",
  needs: { postgres: 'postgresql', 'redis-server': 'redis-server' },
  async run(context) {
    const targets = BACKENDS.filter((name) => name === (context.options.backend ?? name));
    if (targets.length === 0) throw new Error(`--backend is one of ${BACKENDS.join(', ')}`);
    const runs = await Promise.all(
      targets.map(async (target) => {
        const own = { ...context, log: (line: string) => context.log(`${target}: ${line}`) };
        const soaked = await withBackend(own, target, soak);
        return { target, ...soaked, growth: await withBackend(own, target, runControl) };
      }),
    );
    const broke = runs.every(({ growth }) => Object.values(growth).every((x) => x > GROWTH_MAX));
    return {
      ok: broke && runs.every(({ ok }) => ok),
      results: Object.assign({}, ...runs.map((run) => withPrefix(run.target, run.results))),
      control: Object.assign({ broke }, ...runs.map((run) => withPrefix(run.target, run.growth))),
    };
  },
};

interface Application {
  readonly bank: Bank;
  readonly fleet: Fleet;
  readonly recording: Recording;
  /** For each list, the entries that a worker was told had been stored. */
  readonly confirmed: ReadonlyMap<string, ReadonlySet<Entry>>;
  /** Stops recording, and returns the period that was recorded. */
  stopRecording(): Promise<Period>;
}

async function soak(
  backend: RunningBackend,
  context: Context,
): Promise<{ readonly ok: boolean; readonly results: Results }> {
  const application = await startApplication(context, backend, false);
  const { bank, fleet, recording, confirmed } = application;
  const { made, longTransaction } = await makeFaults(context, backend, application);
  const period = await application.stopRecording();
  await fleet.stop();
  const events = {
    ...made,
    transfers: fleet.transfers.length,
    'scheduled runs': fleet.runs,
    ...Object.fromEntries([...confirmed].map(([list, { size }]) => [`${list}, entries`, size])),
    'stale writes rejected': fleet.refusals,
  };
  const harm = { ...(await bank.audit(fleet.transfers)), ...(await auditLists(application)) };
  const growth = measureGrowth(recording, period);
  const ok =
    Object.values(events).every((count) => count > 0) &&
    Object.values(harm).every((count) => count === 0) &&
    (!context.long || Object.values(growth).every((factor) => factor <= GROWTH_MAX));
  const results: Record<string, number | string> = { ...events, ...harm, ...growth };
  for (const figure of recording.figures) {
    const means = splitInThirds(period).map((third) => Math.round(recording.mean(figure, third)));
    results[`${figure}, by third`] = means.join(' → ');
  }
  if (longTransaction) {
    const rate = recording.mean('transfers/s', longTransaction);
    results['transfers/s beside the long transaction'] = Math.round(rate);
  }
  return { ok, results };
}

async function runControl(
  backend: RunningBackend,
  context: Context,
): Promise<Record<string, number>> {
  const { recording, stopRecording } = await startApplication(context, backend, true);
  const untilMs = performance.now() + CONTROL_MS_MAX;
  while (recording.factor('heap, kB') < CONTROL_FACTOR && performance.now() < untilMs)
    await pause(500);
  return measureGrowth(recording, await stopRecording());
}

async function startApplication(
  context: Context,
  backend: RunningBackend,
  forgetsToRelease: boolean,
): Promise<Application> {
  const bank = await openBank(context, 'postgres');
  const recording = new Recording();
  const confirmed = new Map(LISTS.map((list) => [list, new Set<Entry>()]));
  const onEvent = (event: Event): void => {
    if (event.type === 'heap') recording.add('heap, kB', event.bytes / 1_000);
    if (event.type === 'confirmed') confirmed.get(event.list)!.add(event.entry);
  };
  const urls = { backendUrl: backend.url, bankUrl: bank.url };
  const guardOptions = { markRetention: KEEP_MS, retention: KEEP_MS };
  const fleet = await Fleet.start(
    context,
    {
      ...urls,
      store: 'postgres',
      isGuarded: true,
      guardOptions,
      forgetsToRelease,
    },
    { program: 'test/experiments/one-holder/soak/worker.ts', hasVeteran: true, onEvent },
  );
  const fromMs = performance.now();
  const stop = new AbortController();
  context.cleanup(() => stop.abort());
  const countTransfers = (): number => fleet.transfers.length;
  const following = recording.follow({ ...urls, countTransfers }, stop.signal);
  const stopRecording = async (): Promise<Period> => {
    stop.abort();
    await following;
    return { fromMs, toMs: performance.now() };
  };
  return { bank, fleet, recording, confirmed, stopRecording };
}

/** Injects faults for the whole run, and throws if the workload doesn't resume after one. */
async function makeFaults(
  { long, options, seed, log }: Context,
  backend: RunningBackend,
  { fleet }: Application,
): Promise<{ readonly made: Record<string, number>; readonly longTransaction?: Period }> {
  const random = seededRandom(seed);
  const faults = { ...fleet.faults, ...backend.faults };
  const made: Record<string, number> = {};
  const beganMs = performance.now();
  const sixthMs = long ? (1_000 * Number(options.seconds ?? LONG_SECONDS)) / 6 : 0;

  async function make(fault: string): Promise<void> {
    await pause(random.integer(0, long ? QUIET_MS_MAX : 500));
    await faults[fault]!();
    const tookMs = await fleet.waitForProgress(`after the fault "${fault}"`);
    log(`${fault}: the workload resumed after ${tookMs} ms`);
    made[fault] = (made[fault] ?? 0) + 1;
  }

  async function makeUntil(sixths: number, choices: readonly string[]): Promise<void> {
    while (performance.now() < beganMs + sixths * sixthMs) await make(random.pick(choices));
  }

  const all = Object.keys(faults);
  for (const fault of all) await make(fault);
  await makeUntil(1, all);
  const longTransaction = backend.url.startsWith('postgres:')
    ? await besideTransaction(backend.url, async () => {
        // Only inject faults into the workers, because a backend restart would abort the long
        // transaction.
        await make('kill');
        await makeUntil(2, Object.keys(fleet.faults));
      })
    : undefined;
  await makeUntil(
    6,
    all.filter((fault) => !backend.losses?.includes(fault)),
  );
  return { made, ...(longTransaction && { longTransaction }) };
}

async function besideTransaction(url: string, callback: () => Promise<void>): Promise<Period> {
  const client = await connectPostgres(url);
  try {
    await client.query('begin isolation level repeatable read; select pg_current_xact_id()');
    const fromMs = performance.now();
    await callback();
    // The commit fails if the transaction didn't stay open the whole time.
    await client.query('commit');
    return { fromMs, toMs: performance.now() };
  } finally {
    await client.end();
  }
}

async function auditLists({ bank, confirmed }: Application): Promise<Record<string, number>> {
  const harm: Record<string, number> = {};
  for (const [list, entries] of confirmed) {
    const stored = await bank.readList(list);
    const distinct = new Set(stored);
    harm[`${list}, lost`] = [...entries].filter((entry) => !distinct.has(entry)).length;
    harm[`${list}, doubled`] = stored.length - distinct.size;
  }
  return harm;
}

function measureGrowth(recording: Recording, period: Period): Record<string, number> {
  const [, second, last] = splitInThirds(period);
  return Object.fromEntries(
    BOUNDED.map((figure) => [
      `${figure}: last third ÷ second`,
      recording.mean(figure, last) / recording.mean(figure, second),
    ]),
  );
}

function withPrefix(prefix: string, results: Results): Results {
  return Object.fromEntries(
    Object.entries(results).map(([name, value]) => [`${prefix}: ${name}`, value]),
  );
}
