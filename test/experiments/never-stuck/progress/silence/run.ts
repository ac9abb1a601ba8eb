/** Chooses the steps to strike at in each setup, and runs all the cases side by side. */
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import pLimit from 'p-limit';
import { startRedis } from '#support/servers/redis.ts';
import type { Context } from '../../../../../scripts/experiment.ts';
import { installFromHistory } from '../../../support/history.ts';
import { DATABASES } from '../databases.ts';
import type { Recorder } from '../scene.ts';
import { runSlowCase, SLOW_CASES } from './slow-statements.ts';
import {
  BEGIN,
  COMMIT,
  findSteps,
  type Plan,
  runTrial,
  type Strike,
  StuckError,
  WRITE,
} from './trial.ts';

/** The last commit that waited a minute for a silent commit, and forever if it was cut off. */
const OLD_COMMIT = 'd5c01ede43c59fb40480e1ce4cf741d23f7aa934';
/** Cases start this far apart, because a burst of logins would delay the cases that are running. */
const STAGGER_MS = 250;

interface Setup extends Pick<Plan, 'orm' | 'hasPgBouncer' | 'timeoutMs'> {
  readonly database: string;
  readonly hasRedis?: boolean;
  readonly scenarios: readonly Plan['scenario'][];
  /** Chooses a sample of the cases. Without it, or with `--long`, all of them run. */
  readonly sample?: (strike: Strike) => boolean;
  /** How many cases fit within the server's connection limit. @default 16 */
  readonly casesAtOnce?: number;
  /** In a control, every case of the sample has to get stuck. */
  readonly control?: 'old code' | 'no timeout';
}

const atMainStep = ({ step }: Strike) => [BEGIN, WRITE, COMMIT].some((one) => one.test(step));
const cutOffAtWrite = ({ kind, step }: Strike) => kind === 'cut off' && WRITE.test(step);
const silencedAtCommit = ({ kind, step }: Strike) => kind === 'silenced' && COMMIT.test(step);

/** A leader's renewals go to Redis in these setups, so the fault can't strike at one. */
const WITH_REDIS = { hasRedis: true, scenarios: ['withLock', 'withFence', 'checkpoint'] } as const;

const SETUPS: Readonly<Record<string, Setup>> = {
  postgres: {
    database: 'postgres',
    scenarios: ['withLock', 'withLock with a lease', 'withFence', 'renewal', 'checkpoint'],
  },
  'postgres and redis': { ...WITH_REDIS, database: 'postgres' },
  mariadb: { ...WITH_REDIS, database: 'mariadb', sample: atMainStep },
  ...exception('mongodb', { database: 'mongodb' }),
  ...exception('kysely', { database: 'postgres', orm: 'Kysely' }),
  ...exception('local pgbouncer', { database: 'postgres', hasPgBouncer: true }),
  // Prisma's driver opens all of its pool's connections right away.
  ...exception('prisma on mariadb', { database: 'mariadb', orm: 'Prisma', casesAtOnce: 5 }),
  'old code': {
    database: 'postgres',
    scenarios: ['checkpoint'],
    sample: silencedAtCommit,
    control: 'old code',
  },
  'old code and redis': {
    ...WITH_REDIS,
    database: 'postgres',
    scenarios: ['withLock'],
    sample: cutOffAtWrite,
    control: 'old code',
  },
};

/** In these setups, no second connection can tell that the replica is cut off, so it needs a timeout. */
function exception(name: string, setup: Omit<Setup, 'scenarios'>): Record<string, Setup> {
  const base = { ...WITH_REDIS, ...setup };
  return {
    [`${name} with a timeout`]: {
      ...base,
      sample: atMainStep,
      timeoutMs: 15_000,
    },
    [`${name} without a timeout`]: {
      ...base,
      scenarios: ['withLock'],
      sample: cutOffAtWrite,
      control: 'no timeout',
    },
  };
}

type Run = () => Promise<unknown>;

interface Surroundings {
  readonly context: Context;
  readonly recorder: Recorder;
  readonly redisUrl: string;
  /** Resolves when the next case may start. */
  takeTurn(): Promise<void>;
}

export async function runSilence(context: Context, recorder: Recorder): Promise<void> {
  const redis = await startRedis();
  context.cleanup(() => redis.stop());
  installFromHistory(OLD_COMMIT, join(context.scratch, 'old'));
  const turns = pLimit(1);
  const takeTurn = () => turns(() => pause(STAGGER_MS));
  const { silence } = context.options;
  const isChosen = ([name]: [string, unknown]) =>
    typeof silence !== 'string' || name.startsWith(silence);
  // Start every server and record every step first, so that neither competes with the cases.
  const [controls, cases]: [Run[], Run[]] = [[], []];
  for (const [name, one] of Object.entries(SLOW_CASES).filter(isChosen)) {
    if (!recorder.isChosen({ name })) continue;
    const database = await DATABASES[one.database]!(context);
    cases.push(() =>
      takeTurn().then(() => recorder.record(name, runSlowCase(one, database, redis.url))),
    );
  }
  for (const [name, setup] of Object.entries(SETUPS).filter(isChosen)) {
    const runs = await prepareSetup(name, setup, {
      context,
      recorder,
      redisUrl: redis.url,
      takeTurn,
    });
    (setup.control ? controls : cases).push(...runs);
  }
  // The controls run by themselves. On a busy machine, the old code's worker can fail to renew its
  // lease in time, which would free the job that's supposed to be stuck.
  for (const runs of [controls, cases]) await Promise.all(runs.map((run) => run()));
}

async function prepareSetup(
  title: string,
  setup: Setup,
  { context, recorder, redisUrl, takeTurn }: Surroundings,
): Promise<Run[]> {
  const deployment = {
    ...setup,
    ...(await DATABASES[setup.database]!(context)),
    locks: setup.hasRedis ? redisUrl : undefined,
    library: setup.control === 'old code' ? join(context.scratch, 'old') : undefined,
  };
  const run = async (name: string, plan: Plan, strike: Strike): Promise<void> => {
    await takeTurn();
    const running = runTrial(plan, strike);
    if (!setup.control) return await recorder.record(name, running);
    const result = await running.catch((error) => error);
    context.log(`control: ${name}: ${result}`);
    recorder.control[`${name}: stuck`] = result instanceof StuckError;
  };
  const limit = pLimit(setup.casesAtOnce ?? 16);
  const sample = context.long && !setup.control ? undefined : setup.sample;
  const runs: Run[] = [];
  for (const scenario of setup.scenarios) {
    const plan = { ...deployment, scenario };
    const steps = await findSteps(plan);
    context.log(`${title}: the steps of ${scenario}: ${steps.join(', ')}`);
    for (const strike of listStrikes(steps).filter(sample ?? (() => true))) {
      const name = `${title}: ${scenario}, ${strike.kind} ${strike.when} "${strike.step}"`;
      if (recorder.isChosen({ name })) runs.push(() => limit(run, name, plan, strike));
    }
  }
  return runs;
}

function listStrikes(steps: readonly string[]): Strike[] {
  return steps.flatMap((step) =>
    (['cut off', 'silenced'] as const).flatMap((kind) =>
      (['before', 'after'] as const).map((when) => ({ step, kind, when })),
    ),
  );
}
