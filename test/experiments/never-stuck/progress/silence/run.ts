/** Chooses the steps to strike at in each setup, and runs all the cases side by side. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import pLimit from 'p-limit';
import { startRedis } from '#support/servers/redis.ts';
import type { Context } from '../../../../../scripts/experiment.ts';
import { installFromHistory } from '../../../support/history.ts';
import { DATABASES } from '../databases.ts';
import type { Recorder } from '../scene.ts';
import { runSlowCase, SLOW_CASES } from './slow-statements.ts';
import { findSteps, type Plan, runTrial, type Strike, StuckError } from './trial.ts';

/** The last commit that waited a minute for a silent commit, and forever if it was cut off. */
const OLD_COMMIT = 'd5c01ede43c59fb40480e1ce4cf741d23f7aa934';
/** How many cases share a server at once. They have to fit into its connection limit. */
const CASES_AT_ONCE = 16;
const WRITE = /^insert (into )?notes/;
const COMMIT = /^(commit|release savepoint)/;

interface Setup extends Pick<Plan, 'orm' | 'hasPgBouncer' | 'holdTimeout'> {
  readonly database: string;
  readonly hasRedis?: boolean;
  readonly scenarios: readonly Plan['scenario'][];
  /** Chooses a sample of the cases. By default, and with `--long`, all of them run. */
  readonly sample?: (strike: Strike) => boolean;
  /** In a control, every case of the sample has to get stuck. */
  readonly control?: 'old code' | 'no holdTimeout';
}

const atWriteOrCommit = ({ step }: Strike) => WRITE.test(step) || COMMIT.test(step);
const cutOffAtWrite = ({ kind, step }: Strike) => kind === 'cut off' && WRITE.test(step);
const silencedAtCommit = ({ kind, step }: Strike) => kind === 'silenced' && COMMIT.test(step);

/** Renewals go to Redis in these setups, so the database doesn't see any. */
const WITH_REDIS = {
  hasRedis: true,
  scenarios: ['withLock', 'withFence', 'checkpoint'],
  sample: atWriteOrCommit,
} as const;

/** Here, no second connection can tell that the replica is cut off, so only `holdTimeout` helps. */
function exception(
  name: string,
  setup: Partial<Setup> & Pick<Setup, 'database'>,
): Record<string, Setup> {
  const base = { ...WITH_REDIS, scenarios: ['withLock'] as const, ...setup };
  return {
    [`${name} with holdTimeout`]: { ...base, holdTimeout: 15_000 },
    [`${name} without holdTimeout`]: { ...base, sample: cutOffAtWrite, control: 'no holdTimeout' },
  };
}

const SETUPS: Readonly<Record<string, Setup>> = {
  postgres: {
    database: 'postgres',
    scenarios: ['withLock', 'withLock with a lease', 'withFence', 'renewal', 'checkpoint'],
  },
  'postgres and redis': { ...WITH_REDIS, database: 'postgres' },
  mariadb: { ...WITH_REDIS, database: 'mariadb' },
  mongodb: { ...WITH_REDIS, database: 'mongodb', scenarios: ['withFence', 'checkpoint'] },
  ...exception('mongodb', { database: 'mongodb' }),
  ...exception('kysely', { database: 'postgres', orm: 'Kysely' }),
  ...exception('local pgbouncer', { database: 'postgres', hasPgBouncer: true }),
  ...exception('prisma on mariadb', { database: 'mariadb', orm: 'Prisma' }),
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

type Run = () => Promise<unknown>;

export async function runSilence(context: Context, recorder: Recorder): Promise<void> {
  const redis = await startRedis();
  context.cleanup(() => redis.stop());
  installFromHistory(OLD_COMMIT, join(context.scratch, 'old'));
  const { silence } = context.options;
  const isChosen = ([name]: [string, unknown]) =>
    typeof silence !== 'string' || name.startsWith(silence);
  // Start every server and record every step first, so that neither competes with the cases.
  const runs: Run[] = [];
  for (const [name, setup] of Object.entries(SETUPS).filter(isChosen))
    runs.push(...(await prepareSetup({ name, ...setup }, redis.url, { context, recorder })));
  for (const [name, one] of Object.entries(SLOW_CASES).filter(isChosen)) {
    if (!recorder.isChosen({ name })) continue;
    const database = await DATABASES[one.database]!(context);
    runs.push(() => recorder.record(name, runSlowCase(one, database, redis.url)));
  }
  await Promise.all(runs.map((run) => run()));
}

async function prepareSetup(
  setup: Setup & { readonly name: string },
  redisUrl: string,
  { context, recorder }: { readonly context: Context; readonly recorder: Recorder },
): Promise<Run[]> {
  const deployment = {
    ...setup,
    ...(await DATABASES[setup.database]!(context)),
    locks: setup.hasRedis ? redisUrl : undefined,
    library: setup.control === 'old code' ? join(context.scratch, 'old') : undefined,
  };
  const limit = pLimit(CASES_AT_ONCE);
  const runs: Run[] = [];
  for (const scenario of setup.scenarios) {
    const plan = { ...deployment, scenario };
    const steps = await findSteps(plan);
    context.log(`${setup.name}: the steps of ${scenario}: ${steps.join(', ')}`);
    const expected = scenario === 'renewal' ? [/serve/] : [WRITE, COMMIT];
    for (const pattern of expected)
      assert(
        steps.some((step) => pattern.test(step)),
        `no step matches ${pattern}`,
      );
    const sample = context.long && !setup.control ? undefined : setup.sample;
    for (const strike of listStrikes(steps).filter(sample ?? (() => true))) {
      const name = `${setup.name}: ${scenario}, ${strike.kind} ${strike.when} "${strike.step}"`;
      const run = async (): Promise<void> => {
        const running = runTrial(plan, strike);
        if (!setup.control) return await recorder.record(name, running);
        const result = await running.catch((error) => error);
        context.log(`${name}: ${result}`);
        recorder.control[`${name}: stuck`] = result instanceof StuckError;
      };
      if (recorder.isChosen({ name })) runs.push(() => limit(run));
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
