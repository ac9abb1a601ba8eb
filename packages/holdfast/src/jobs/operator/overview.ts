/** Counts the unfinished jobs of each type. */
import { LATE_MS_MAX } from '../../client/schedule/expression.ts';
import type { JobSummary, JobsOverview } from '../../model/jobs.ts';
import type { Limits } from '../host.ts';
import { ACTIVE, listPolledTypes, selectLiveWorkers, UNFINISHED } from '../job-rows.ts';
import { count, READ_NAME } from '../store/statements.ts';
import { type Tables, TEST_PREFIX } from '../store/tables.ts';
import { sumByState, whereStalled } from './reports.ts';

export async function readOverview(tables: Tables, limits: Limits): Promise<JobsOverview> {
  const { namespace } = tables;
  const [groups, effects, workers, store, blocked, ...stalled] = await tables.run(
    [
      count('jobs', { state: UNFINISHED }, ['state', 'namespace', 'name']),
      count(
        'effects',
        { expires_at: null, state: ['call-again', 'called', 'responded', 'completed'] },
        ['namespace'],
      ),
      selectLiveWorkers(tables),
      READ_NAME,
      count('jobs', { has_key: true, state: 'in-doubt', namespace }, ['name']),
      // A queued job never has a stall time, so there's no need to scan a key's backlog.
      ...ACTIVE.filter((state) => state !== 'queued').map((state) =>
        count('jobs', { ...whereStalled(state, tables.now()), namespace }, ['name']),
      ),
    ],
    limits,
  );
  const own = groups.filter((group) => group.namespace === namespace);
  const polled = workers.flatMap(listPolledTypes).map(({ name }) => name);
  const names = [...new Set([...own.map(({ name }) => name), ...polled])].sort();
  const unpolled = names.filter((name) => !polled.includes(name));
  const where = {
    state: ACTIVE,
    namespace,
    name: unpolled,
    due_at: { atMost: tables.calendarNow() - LATE_MS_MAX },
  };
  const [overdue] =
    unpolled.length > 0
      ? await tables.run([count('jobs', where, ['name', 'state', 'worker'])], limits)
      : [[]];
  // Leave out jobs that a live process is running, even a script that doesn't poll for jobs.
  const orphans = overdue.filter(
    ({ state, worker }) => state !== 'running' || !workers.some(({ key }) => key === worker),
  );
  const summarize = (name: string): JobSummary => ({
    name,
    counts: sumByState(own.filter((group) => group.name === name)),
    stalled: stalled
      .flat()
      .reduce((sum, group) => sum + (group.name === name ? group.count : 0), 0),
    blockedKeys: blocked.find((group) => group.name === name)?.count ?? 0,
    workers: polled.filter((one) => one === name).length,
    lacksWorker: orphans.some((group) => group.name === name),
  });
  const namespaces = new Set([...groups, ...effects].map((group) => group.namespace));
  return {
    store,
    namespace: tables.host.namespace,
    nowMs: tables.now(),
    names: names.map(summarize),
    otherNamespaces: [...namespaces]
      .filter((one) => one !== namespace && !one.startsWith(TEST_PREFIX))
      .sort(),
  };
}
