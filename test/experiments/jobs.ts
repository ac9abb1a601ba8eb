/**
 * Three processes import 1,000 pages as one job. Its holder is killed and paused at each step of entering the job, storing
 * a page, and finishing. The answer to each kind of commit is lost, and the database crashes. Every page must be stored
 * once, and all callers must get the same result. The control has a lock and an unfenced checkpoint.
 */
import type { Experiment, Report } from '../../scripts/experiment.ts';
import { STORE_PACKAGES } from '../support/stores/index.ts';
import { eventually, within } from '../support/waiting.ts';
import { Import, PROCESSES } from './jobs/import.ts';
import { type ImportTask, TTL_MS } from './jobs/messages.ts';
import { type JobSteps, planFaults } from './jobs/plan.ts';
import { proveOnStores, STUCK_MS, type Stage } from './jobs/stage.ts';
import { quantile } from './support/child.ts';

const PAGES = 1_000;
const FEW_PAGES = 20;
const HALFWAY = `page ${FEW_PAGES / 2}: start`;
const TAKEOVER_MS_MAX = TTL_MS + 1_000;

export const experiment: Experiment = {
  about:
    'a job whose holder is killed and paused at each step stores every page once: --guard NAME',
  needs: { ...STORE_PACKAGES, initdb: 'postgresql-15' },
  run: (context) => proveOnStores(context, prove),
};

async function prove(stage: Stage): Promise<Report> {
  const steps = await findSteps(stage);
  stage.context.log(steps.first.join(', '));
  const faults = planFaults(steps, PAGES, stage.hasServer);
  const job = new Import(stage, { type: 'job', id: 'import', pages: PAGES });
  const outcomes = await job
    .run(faults)
    .finally(() => job.killAll())
    .catch(async (error) => {
      stage.context.log(JSON.stringify(await stage.operate((db) => db.jobs.list())));
      throw error;
    });
  const pages = await countPages(stage, 'import', PAGES);
  const agreeing = outcomes.filter(({ value }) => value && value === outcomes[0]!.value).length;
  const control = await runControl(stage);
  const tick = await killTick(stage);
  const counts: Record<string, number> = {};
  for (const { kind } of job.happened) counts[kind] = (counts[kind] ?? 0) + 1;
  const slowestMs = Math.round(Math.max(...job.takeoversMs));
  return {
    ok:
      pages.once === PAGES &&
      agreeing === PROCESSES &&
      tick.once === FEW_PAGES &&
      control.twice > 0,
    meetsTargets: slowestMs <= TAKEOVER_MS_MAX,
    results: {
      steps: new Set(job.happened.map(({ step }) => step.replace(/^page \d+/, 'page'))).size,
      ...counts,
      'pages stored once': pages.once,
      'pages stored twice': pages.twice,
      'callers with the same result': `${agreeing} of ${PROCESSES}`,
      'pages of a killed tick stored once': `${tick.once} of ${FEW_PAGES}`,
      'median takeover, ms': Math.round(quantile(job.takeoversMs, 0.5)),
      [`slowest takeover, ms (target ${TAKEOVER_MS_MAX})`]: slowestMs,
    },
    control: { 'pages stored twice': control.twice },
  };
}

async function findSteps(stage: Stage): Promise<JobSteps> {
  const [old, successor] = await Promise.all([stage.startReplica(), stage.startReplica()]);
  const record = async (id: string) => {
    const { steps, error } = await within(
      successor.run({ type: 'job', id, pages: 1 }),
      'a job of one page',
      STUCK_MS,
    );
    if (error) throw new Error(error);
    return steps;
  };
  await stage.runUntil(old, { type: 'job', id: 'later', pages: 1 }, 'page 0: start');
  await old.kill();
  const steps = { first: await record('first'), later: await record('later') };
  await successor.kill();
  return steps;
}

async function countPages(stage: Stage, id: string, pages: number) {
  const counts = new Array<number>(pages).fill(0);
  for (const page of (await stage.readRows()).get(id) ?? []) counts[Number(page)]!++;
  return {
    once: counts.filter((count) => count === 1).length,
    twice: counts.filter((count) => count > 1).length,
  };
}

async function runControl(stage: Stage) {
  const task: ImportTask = { type: 'unfenced job', id: 'control', pages: FEW_PAGES };
  const [old, successor] = await Promise.all([stage.startReplica(), stage.startReplica()]);
  const { done } = await stage.runUntil(old, task, HALFWAY);
  await within(successor.run(task), 'the successor', STUCK_MS);
  old.resume();
  await within(done, 'the old holder', STUCK_MS);
  return await countPages(stage, task.id, FEW_PAGES);
}

/** The other replicas only have the schedule. No application code calls the job of the dead one. */
async function killTick(stage: Stage) {
  const task: ImportTask = { type: 'scheduled job', id: 'billing', pages: FEW_PAGES };
  const replicas = await Promise.all(Array.from({ length: PROCESSES }, () => stage.startReplica()));
  const victim = await stage.stopAt(HALFWAY, () =>
    Promise.all(replicas.map((one) => one.run(task))),
  );
  const [id] =
    [...(await stage.readRows())].find(([, rows]) => rows.length === FEW_PAGES / 2) ?? [];
  if (!id) throw new Error('no tick has stopped halfway');
  await victim.kill();
  await stage.operate(async (db) => {
    const isDone = async () =>
      (await db.jobs.list()).some((job) => job.id === id && job.state === 'done');
    await eventually(isDone, 'the end of the killed tick', STUCK_MS);
  });
  await Promise.all(replicas.map((one) => one.kill()));
  return await countPages(stage, id, FEW_PAGES);
}
