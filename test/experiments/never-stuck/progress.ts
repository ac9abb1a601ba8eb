/**
 * Checks that locks never get stuck. After each fault, either the next waiter proceeds within one
 * TTL plus two seconds, or `connect` fails and explains the fix. A case also fails if its fault
 * never fired.
 *
 * The silence cases use the default TTL, and strike just before and just after each request of
 * `withLock`, `withFence`, a leader's renewal, and a job's checkpoint. They either silence a
 * replica's open connections, or cut the replica off from its database. A healthy replica must
 * proceed within three TTLs, and every outcome must match the data. Next to them, healthy 60-second
 * statements must commit even though no second connection is available.
 *
 * - `--backend NAME` runs one backend's faults.
 * - `--database [NAME]` runs the mid-transaction faults on one database, or on all of them.
 * - `--silence [SETUP]` runs the silence cases, or those whose names start with the setup, such as
 *   `mariadb` or `slow`. With `--long`, it strikes at every step where it otherwise takes a sample.
 * - `--case TEXT` runs the cases whose names contain the text.
 * - `--background` makes clients release locks in the background, and skips the silence cases.
 *
 * For backends, the control is a waiter that relies on a notification that never arrives, so it
 * holds the lock without knowing. For databases, the control is a frozen holder without the guard.
 * For silence, the controls are an earlier commit, which needs the Git history, and the setups that
 * need a timeout running without one.
 */

import { errorMessage } from '../../../packages/holdfast/src/model/errors.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { BACKEND_PACKAGES, withBackend } from '../support/backends.ts';
import { type Case, GROUPS, isStuckWithoutNotices } from './progress/cases.ts';
import { DATABASES } from './progress/databases.ts';
import { type Recorder, Scene } from './progress/scene.ts';
import { runSilence } from './progress/silence/run.ts';
import { listCases, prepareCase, prepareControl } from './progress/transactions.ts';

const BACKENDS = ['postgres', 'redis', 'etcd', 'directory', 'mariadb', 'mysql', 'mongodb'];

export const experiment: Experiment = {
  about:
    'the next waiter proceeds despite lost notifications, dead connections, freezes, and crashes',
  needs: {
    ...BACKEND_PACKAGES,
    'redis-server': 'redis-server',
    mariadbd: 'mariadb-server',
    mongod: 'conda-forge:mongodb',
    pgbouncer: 'pgbouncer',
    git: 'git',
  },
  async run(context: Context): Promise<Report> {
    const { backend, database, silence, case: text } = context.options;
    const runsAll = !backend && !database && !silence;
    const results: Record<string, number | string> = {};
    const control: Record<string, boolean> = {};
    let failures = 0;
    const recorder: Recorder = {
      control,
      isChosen: ({ name }) => typeof text !== 'string' || name.includes(text),
      async record(name, running) {
        const outcome = await running.catch((error) => {
          failures++;
          return `FAILED: ${errorMessage(error)}`;
        });
        results[name] = typeof outcome === 'number' ? `${outcome} ms` : outcome;
        context.log(`${name}: ${results[name]}`);
      },
    };
    if (backend || runsAll)
      for (const kind of typeof backend === 'string' ? [backend] : BACKENDS)
        await runBackend(context, kind, recorder);
    if (database || runsAll)
      await runDatabases(
        context,
        typeof database === 'string' ? [database] : Object.keys(DATABASES),
        recorder,
      );
    if (silence || (runsAll && !context.options.background)) await runSilence(context, recorder);
    const broke = Object.values(control).every(Boolean);
    return {
      ok: failures === 0 && broke,
      results: { ...results, failures },
      control: { broke, ...control },
    };
  },
};

function runBackend(
  context: Context,
  kind: string,
  { isChosen, record, control }: Recorder,
): Promise<void> {
  return withBackend(context, kind, async (backend, inner) => {
    const run = async ({ name, run: runCase }: Case): Promise<void> => {
      await using scene = new Scene(inner, backend, kind);
      await record(`${kind}: ${name}`, runCase(scene));
    };
    const runControl = async (): Promise<void> => {
      await using scene = new Scene(inner, backend, kind);
      control[`${kind}: the next waiter is stuck`] = await isStuckWithoutNotices(scene);
    };
    const applies = (one: Case): boolean => (one.backends?.includes(kind) ?? true) && isChosen(one);
    for (const [at, group] of GROUPS.entries())
      await Promise.all([...group.filter(applies).map(run), at === 0 && runControl()]);
  });
}

/** Starts all the servers and processes first, and then runs the database cases concurrently. */
async function runDatabases(
  context: Context,
  kinds: readonly string[],
  { isChosen, record, control }: Recorder,
): Promise<void> {
  if (!kinds.every((kind) => kind in DATABASES))
    throw new Error(`--database takes one of ${Object.keys(DATABASES).join(', ')}`);
  const runs: (() => Promise<void>)[] = [];
  for (const kind of kinds) {
    const database = await DATABASES[kind]!(context);
    const setup = { context, database };
    for (const one of listCases(database).filter(isChosen)) {
      const run = await prepareCase(setup, one);
      runs.push(() => record(`${kind}: ${one.name}`, run()));
    }
    const runControl = await prepareControl(setup);
    runs.push(async () => {
      control[`${kind}: without the guard, the successor is stuck`] = await runControl();
    });
  }
  await Promise.all(runs.map((run) => run()));
}
