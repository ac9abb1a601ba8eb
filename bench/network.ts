/**
 * Compares Holdfast calls with what a user would otherwise write, adding 1 ms of latency to each
 * server. Loopback benchmarks mostly measure CPU time, but on a real network, round trips dominate.
 * The main calls are also measured with 5 ms and 15 ms, as if the server were in another zone or region.
 * Pass `--only with-lock,mysql` to select entries from network/calls.ts.
 */
import type { Context, Experiment } from '../scripts/experiment.ts';
import { quantile } from '../test/experiments/support/child.ts';
import { CALLERS, CALLS, type Comparison, newName, type Side } from './network/calls.ts';
import { startDelay } from './network/delay.ts';
import { type ServerName, startServer } from './network/servers.ts';
import { type Cycle, measureRate } from './support/cycles.ts';
import { noteIn } from './support/lock-clients.ts';
import { readVersion } from './support/versions.ts';

const DELAY_MS = 1;
const LONGER_DELAYS_MS = [5, 15];
/**
 * V8 is still optimizing after a few thousand calls, so slow calls get extra warm-up rounds to
 * reach this count.
 */
const WARM_UP_CALLS = 5_000;
const FULL = { warmUpMs: 4_000, warmUpsMax: 4, roundMs: 1_500, rounds: 3, callers: [...CALLERS] };
const QUICK = { ...FULL, warmUpMs: 500, warmUpsMax: 1, roundMs: 500, rounds: 1 };

type Plan = typeof FULL;
type Figures = Record<string, number | string>;
type Rates = Record<'ours' | 'peer' | 'ratio', number>;

interface Bench {
  readonly plan: Plan;
  readonly delayMs: number;
  readonly note: ReturnType<typeof noteIn>;
  urlOf(server: ServerName): string;
}

export const experiment: Experiment = {
  about:
    'compares `withLock`, jobs, and leases with their baselines, with 1 to 15 ms of added network latency',
  needs: {
    postgres: 'postgresql',
    mariadbd: 'mariadb-server',
    mongod: 'conda-forge:mongodb',
    'redis-server': 'redis-server',
    cc: 'g++',
  },
  async run(context) {
    const calls = selectCalls(context);
    const plan = context.options.quick ? QUICK : FULL;
    const results: Figures = {
      pg: readVersion('pg'),
      mysql2: readVersion('mysql2'),
      mongodb: readVersion('mongodb'),
      ioredis: readVersion('ioredis'),
      redlock: readVersion('redlock5'),
    };
    const met = [await compareAll(context, calls, { plan, delayMs: DELAY_MS, results })];
    const distant = calls.filter(({ hasLongerDelays }) => hasLongerDelays);
    // V8 has already optimized these calls, so the warm-up only has to open their connections.
    const short: Plan = { ...plan, warmUpsMax: 1, callers: plan.callers.slice(-1) };
    for (const delayMs of LONGER_DELAYS_MS)
      met.push(await compareAll(context, distant, { plan: short, delayMs, results }));
    return { ok: true, meetsTargets: met.every(Boolean), results, control: {} };
  },
};

/** Starts fresh servers behind a delay, and returns whether every call meets its target. */
async function compareAll(
  context: Context,
  calls: readonly Comparison[],
  { plan, delayMs, results }: Pick<Bench, 'plan' | 'delayMs'> & { readonly results: Figures },
): Promise<boolean> {
  const note = noteIn(results, context);
  const urls = new Map<ServerName, string>();
  for (const name of new Set(calls.flatMap(({ servers }) => servers))) {
    const { url, version, ping } = await startServer(name, {
      cleanup: context.cleanup,
      startProxy: (port) => startDelay(context, port, delayMs),
    });
    urls.set(name, url);
    results[name] = version;
    const { medianMs } = await measureRate(ping, 1, plan.roundMs);
    note(`round trip to ${describeDelay(name, delayMs)}, median ms`, medianMs);
  }
  const bench: Bench = { plan, delayMs, note, urlOf: (name) => urls.get(name)! };
  const met: boolean[] = [];
  for (const call of calls) met.push(await compare(call, bench));
  return met.every(Boolean);
}

function describeDelay(subject: string, delayMs: number): string {
  return delayMs === DELAY_MS ? subject : `${subject} with a ${delayMs} ms delay`;
}

function selectCalls({ options: { only, save } }: Context): Comparison[] {
  if (only === undefined) return Object.values(CALLS);
  if (save)
    throw new Error(
      '--save replaces the results for every call, so it needs a run without --only.',
    );
  return String(only)
    .split(',')
    .map((name) => {
      if (Object.hasOwn(CALLS, name)) return CALLS[name]!;
      throw new Error(`--only: expected some of ${Object.keys(CALLS).join()}, got "${name}"`);
    });
}

/**
 * Benchmarks one call against its baseline, and returns whether it meets its target. Its clients
 * are closed afterward so that they don't slow down the next benchmark.
 */
async function compare(
  { title, ours, peer, rateMin }: Comparison,
  { plan, delayMs, note, urlOf }: Bench,
): Promise<boolean> {
  const closing: (() => unknown)[] = [];
  const warmUp = async ({ open }: Side): Promise<Cycle> => {
    const run = await open({ urlOf, cleanup: (close) => closing.unshift(close) });
    const cycle = () => run(newName());
    for (let calls = 0, count = 0; calls < WARM_UP_CALLS && count < plan.warmUpsMax; count++) {
      const { perSecond } = await measureRate(cycle, Math.max(...CALLERS), plan.warmUpMs);
      calls += (perSecond * plan.warmUpMs) / 1_000;
    }
    return cycle;
  };
  try {
    const sides = { peer: await warmUp(peer), ours: await warmUp(ours) };
    let isMet = true;
    for (const callers of plan.callers) {
      const rates = await alternate(sides, callers, plan);
      const row = `${describeDelay(title, delayMs)}, 1×${callers}`;
      const min = callers > 1 ? rateMin?.[delayMs] : undefined;
      note(`${row}: calls/s`, rates.ours);
      note(`${row}: ${peer.name}, calls/s`, rates.peer);
      note(`${row}: ÷ ${peer.name}${min ? ` (≥ ${min})` : ''}`, rates.ratio);
      isMet &&= rates.ratio >= (min ?? 0);
    }
    return isMet;
  } finally {
    for (const close of closing) await close();
  }
}

/**
 * Alternates between both sides and returns the medians across rounds. Each ratio is computed
 * within one round, because a machine's speed drifts over time.
 */
async function alternate(
  sides: Record<'ours' | 'peer', Cycle>,
  callers: number,
  { rounds, roundMs }: Plan,
): Promise<Rates> {
  const all: Rates[] = [];
  while (all.length < rounds) {
    const peer = (await measureRate(sides.peer, callers, roundMs)).perSecond;
    const ours = (await measureRate(sides.ours, callers, roundMs)).perSecond;
    all.push({ ours, peer, ratio: ours / peer });
  }
  const median = (name: keyof Rates): number =>
    quantile(
      all.map((rates) => rates[name]),
      0.5,
    );
  return { ours: median('ours'), peer: median('peer'), ratio: median('ratio') };
}
