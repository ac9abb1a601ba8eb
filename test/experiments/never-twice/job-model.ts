/**
 * Runs random sequences of job and operator actions on real databases, and checks them against a
 * model of docs/guarantees.md. The model is in test/suites/job-model/.
 *
 * - `--database NAME` runs only sqlite, postgres, mysql, or mongodb, without the controls.
 * - `--actions N` sets how many actions have to take effect on each database.
 * - `--control N` runs only the Nth control, counting from 1.
 */

import { STORE_PACKAGES } from '#support/stores/index.ts';
import type { Context, Experiment, Results } from '../../../scripts/experiment.ts';
import type { DatabaseName } from '../../suites/job-model/databases.ts';
import type { Findings } from '../../suites/job-model/search.ts';
import { startChild } from '../support/child.ts';
import { BUGS, type BugName } from './job-model/bugs.ts';
import type { Task } from './job-model/worker.ts';

const ACTIONS: Record<DatabaseName, number> = {
  mongodb: 20_000,
  sqlite: 100_000,
  mysql: 20_000,
  postgres: 20_000,
};
/** A control fails if the model hasn't found its bug after this many actions. */
const CONTROL_ACTIONS_MAX = 20_000;
const PROCESSES = 2;
const WORKER = new URL('./job-model/worker.ts', import.meta.url);

export const experiment: Experiment = {
  about:
    'Random sequences of job and operator actions keep every promise of a model, on four databases',
  needs: { ...STORE_PACKAGES, initdb: 'postgresql', mariadbd: 'mariadb-server' },
  async run(context) {
    const tasks = listTasks(context);
    const [results, control]: [Record<string, Results[string]>, Record<string, Results[string]>] = [
      {},
      {},
    ];
    const verdicts = { holds: true, broke: true };
    const runTasks = async () => {
      for (let task = tasks.shift(); task; task = tasks.shift()) {
        const { findings, summary } = await runTask(context, task);
        const { failure } = findings;
        if (task.bug) {
          const isFound = failure && BUGS[task.bug].breaks.includes(failure.promise);
          verdicts.broke &&= isFound === true;
          control[task.bug] = isFound
            ? `found after ${summary}, and shrunk to ${failure.steps} actions`
            : 'not found';
        } else {
          verdicts.holds &&= !failure;
          results[task.database] = `${failure ? 'broke a promise after' : 'held for'} ${summary}`;
        }
      }
    };
    await Promise.all(Array.from({ length: PROCESSES }, runTasks));
    const ranControls = Object.keys(control).length > 0;
    return {
      ok: verdicts.holds && verdicts.broke,
      results,
      control: ranControls ? { ...control, broke: verdicts.broke } : { skipped: true },
    };
  },
};

function listTasks({ options, seed }: Context): Task[] {
  const databases = (Object.keys(ACTIONS) as DatabaseName[]).map((database) => ({
    database,
    seed,
    actions: Number(options.actions ?? ACTIONS[database]),
  }));
  const controls = (Object.keys(BUGS) as BugName[]).map((bug) => ({
    bug,
    seed,
    database: BUGS[bug].database,
    actions: CONTROL_ACTIONS_MAX,
  }));
  if (!options.database && !options.control) return [...databases, ...controls];
  const tasks = [
    ...databases.filter(({ database }) => database === options.database),
    ...controls.filter((_, at) => String(at + 1) === options.control),
  ];
  if (tasks.length > 0) return tasks;
  throw new Error(
    `Pass --database ${Object.keys(ACTIONS).join('|')}, or --control 1 to ${controls.length}.`,
  );
}

async function runTask(
  context: Context,
  task: Task,
): Promise<{ findings: Findings; summary: string }> {
  const startedAtMs = performance.now();
  const [, findings] = await startChild<Findings>(context, WORKER, [JSON.stringify(task)]);
  const seconds = Math.round((performance.now() - startedAtMs) / 1_000);
  const { actions, sequences, failure } = findings;
  const summary = `${actions} actions in ${sequences} sequences (${seconds} s)`;
  const title = task.bug ? `Control on ${task.database}, where ${task.bug}` : task.database;
  context.log(`${title}: ${summary}\n${failure?.text ?? describeCounts(findings)}\n`);
  return { findings, summary };
}

/**
 * Lists how often each action took effect. The lines in parentheses describe what handlers and the
 * provider did, and don't count toward the total.
 */
function describeCounts({ counts, generated }: Findings): string {
  const actions = Object.entries(generated).map(
    ([kind, count]) => `  ${kind}: ${counts[kind] ?? 0} of ${count} took effect`,
  );
  const others = Object.entries(counts).filter(([kind]) => !(kind in generated));
  return [...actions.sort(), ...others.map(([kind, count]) => `  (${kind}: ${count})`).sort()].join(
    '\n',
  );
}
