/**
 * Never stuck: after each fault, the next waiter works within one TTL and two seconds, or `connect` fails and names the
 * remedy. A case also fails if its fault did not happen. `--backend NAME` selects the faults of one backend, `--database
 * [NAME]` those inside the transactions of one or all databases, and `--case TEXT` the cases whose names contain the text.
 * With `--background`, the clients release in the background.
 *
 * The control of a backend is a waiter that depends on a notification which never comes. It keeps the lock without
 * knowing it. The control of a database is a frozen holder without the guard.
 */

import { errorMessage } from '../../../packages/holdfast/src/model/errors.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { startRedis } from '../../support/servers/redis.ts';
import { BACKEND_PACKAGES, withBackend } from '../support/backends.ts';
import { type Case, GROUPS, isStuckWithoutNotices } from './progress/cases.ts';
import { DATABASES } from './progress/databases.ts';
import { Scene } from './progress/scene.ts';
import { listCases, prepareCase, prepareControl } from './progress/transactions.ts';

const BACKENDS = ['postgres', 'redis', 'etcd', 'directory'];

interface Recorder {
  isChosen(one: { readonly name: string }): boolean;
  record(name: string, outcome: Promise<number | string>): Promise<void>;
  readonly control: Record<string, boolean>;
}

export const experiment: Experiment = {
  about: 'lost notifications, dead connections, frozen and killed holders: the next waiter works',
  needs: {
    ...BACKEND_PACKAGES,
    'redis-server': 'redis-server',
    mariadbd: 'mariadb-server',
    mongod: 'conda-forge:mongodb',
  },
  async run(context: Context): Promise<Report> {
    const { backend, database, case: text } = context.options;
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
    if (backend || !database)
      for (const kind of typeof backend === 'string' ? [backend] : BACKENDS)
        await runBackend(context, kind, recorder);
    if (database || !backend)
      await runDatabases(
        context,
        typeof database === 'string' ? [database] : Object.keys(DATABASES),
        recorder,
      );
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
    const run = async ({ name, run: work }: Case): Promise<void> => {
      await using scene = new Scene(inner, backend, kind);
      await record(`${kind}: ${name}`, work(scene));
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

/** All cases run at once, after all servers and processes have started. */
async function runDatabases(
  context: Context,
  kinds: readonly string[],
  { isChosen, record, control }: Recorder,
): Promise<void> {
  if (!kinds.every((kind) => kind in DATABASES))
    throw new Error(`--database takes one of ${Object.keys(DATABASES).join(', ')}`);
  const redis = await startRedis();
  context.cleanup(() => redis.stop());
  const runs: (() => Promise<void>)[] = [];
  for (const kind of kinds) {
    const database = await DATABASES[kind]!(context);
    const setup = { context, database, locks: kind === 'postgres' ? undefined : redis.url };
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
