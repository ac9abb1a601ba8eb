/**
 * A process refreshes a login at an HTTP provider, and is killed and paused at each step. A second process asks for the
 * same effect meanwhile. Without `recover`, the provider must never get two calls; with an idempotency key, each effect
 * must happen once. Only an answer that no living process or database has may be in doubt. The control locks the call.
 * The short form runs on PostgreSQL, and the long one on all four databases.
 */
import { randomUUID } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';
import type { Experiment, Report } from '../../scripts/experiment.ts';
import { STORE_PACKAGES } from '../support/stores/index.ts';
import { eventually, within } from '../support/waiting.ts';
import { COMMIT, type EffectTask, type Outcome, TTL_MS } from './jobs/messages.ts';
import { type Fault, listFaults } from './jobs/plan.ts';
import { type Login, type Provider, startProvider } from './jobs/provider.ts';
import type { Replica } from './jobs/replica.ts';
import { proveOnStores, STUCK_MS, type Stage } from './jobs/stage.ts';

type EffectFault = Fault | { readonly kind: 'lost response'; readonly step: 'call: start' };

interface Scene {
  readonly stage: Stage;
  readonly provider: Provider;
  readonly successor: Replica;
  caller: Replica;
}

interface Case {
  readonly task: EffectTask;
  readonly fault: EffectFault;
  /** The outcomes of the surviving callers. The last call began after all others had ended. */
  readonly outcomes: readonly Outcome[];
}

/** A case with what the provider, the database and an operator see after all cases. */
interface Evidence extends Case {
  readonly login: Login | undefined;
  readonly stored: readonly string[];
  readonly isListedInDoubt: boolean;
}

export const experiment: Experiment = {
  about:
    'an effect whose caller is killed and paused at each step is never repeated blindly: --guard NAME',
  needs: { ...STORE_PACKAGES, initdb: 'postgresql-15' },
  run: (context) => proveOnStores(context, prove, context.long ? undefined : 'postgres'),
};

async function prove(stage: Stage): Promise<Report> {
  const scene: Scene = {
    stage,
    provider: await startProvider(stage.context),
    caller: await stage.startReplica(),
    successor: await stage.startReplica(),
  };
  const steps = await findSteps(scene);
  stage.context.log(steps.join(', '));
  const faults: EffectFault[] = steps.flatMap((step) => listFaults(step, stage.hasServer));
  faults.push({ kind: 'lost response', step: 'call: start' });
  const plain = await runCases(scene, 'effect', faults);
  const keyed = await runCases(scene, 'effect with key', faults);
  const control = await runCases(scene, 'locked call', listFaults('answer: start', false));
  const wrong = [
    ...plain.filter(
      (one) =>
        isCalledTwice(one) || !(losesAnswer(one.fault, steps) ? isInDoubt(one) : isStored(one)),
    ),
    ...keyed.filter((one) => !isStored(one) || one.outcomes.some(({ error }) => error)),
  ];
  for (const one of wrong)
    stage.context.log(JSON.stringify(one, (key, value) => (key === 'steps' ? undefined : value)));
  const counts: Record<string, number> = {};
  for (const { fault } of [...plain, ...keyed]) counts[fault.kind] = (counts[fault.kind] ?? 0) + 1;
  const late = plain.filter(
    (one) => isStored(one) && one.outcomes.some(({ code }) => code === 'in-doubt'),
  );
  return {
    ok:
      wrong.length === 0 &&
      late.length > 0 &&
      keyed.some(isCalledTwice) &&
      control.every(isCalledTwice),
    results: {
      steps: steps.length,
      ...counts,
      'without recover, called twice': plain.filter(isCalledTwice).length,
      'without recover, stored once': plain.filter(isStored).length,
      'without recover, stored after a doubt': late.length,
      'without recover, in doubt': plain.filter(isInDoubt).length,
      'with a key, called again': keyed.filter(isCalledTwice).length,
      'with a key, happened and stored once': `${keyed.filter(isStored).length} of ${keyed.length}`,
      'wrong outcomes': wrong.length,
    },
    control: {
      'called twice': control.filter(isCalledTwice).length,
      'logins lost': control.filter(({ login, stored }) => login && stored.length === 0).length,
    },
  };
}

/** A death loses the answer after the commit of the intent, and before the commit of the answer. */
function losesAnswer({ kind, step }: EffectFault, steps: readonly string[]): boolean {
  if (kind !== 'SIGKILL') return kind === 'lost response';
  const intent = steps.findLastIndex((one) => one.startsWith('intent') && COMMIT.test(one));
  return steps.slice(intent + 1, steps.indexOf('answer: commit') + 1).includes(step);
}

function isCalledTwice({ login }: Evidence): boolean {
  return login !== undefined && login.calls > 1;
}

function isStored({ login, stored, outcomes, isListedInDoubt }: Evidence): boolean {
  return (
    login?.effects === 1 &&
    stored.join() === login.token &&
    !isListedInDoubt &&
    outcomes.at(-1)!.value === login.token &&
    outcomes.every(({ value, code }) => value === login.token || code === 'in-doubt')
  );
}

function isInDoubt({ stored, outcomes, isListedInDoubt }: Evidence): boolean {
  return (
    stored.length === 0 && isListedInDoubt && outcomes.every(({ code }) => code === 'in-doubt')
  );
}

function createTask({ provider }: Scene, type: EffectTask['type']): EffectTask {
  return { type, id: randomUUID(), provider: provider.url };
}

async function findSteps(scene: Scene): Promise<readonly string[]> {
  const running = scene.caller.run(createTask(scene, 'effect'));
  const { steps, error } = await within(running, 'an undisturbed effect', STUCK_MS);
  if (error) throw new Error(error);
  return steps;
}

async function runCases(
  scene: Scene,
  type: EffectTask['type'],
  faults: readonly EffectFault[],
): Promise<Evidence[]> {
  const cases: Case[] = [];
  for (const fault of faults) {
    const task = createTask(scene, type);
    const what = `the ${type} after ${fault.kind} at "${fault.step}"`;
    const outcomes = await within(strike(scene, task, fault), what, STUCK_MS);
    const askAgain = async (): Promise<boolean> => {
      const outcome = await within(scene.successor.run(task), what, STUCK_MS);
      outcomes.push(outcome);
      // A resumed process may report the doubt while its late call is still running.
      return fault.kind !== 'SIGSTOP' || outcome.code !== 'in-doubt';
    };
    await eventually(askAgain, `the answer of ${what}`);
    cases.push({ task, fault, outcomes });
  }
  const rows = await scene.stage.readRows();
  const listed = await scene.stage.operate((db) => db.effects.list());
  return cases.map((one) => ({
    ...one,
    login: scene.provider.logins.get(one.task.id),
    stored: rows.get(one.task.id) ?? [],
    isListedInDoubt: listed.some(({ id, state }) => id === one.task.id && state === 'in-doubt'),
  }));
}

/** Returns the outcomes of the surviving callers. Throws if the fault could not be made. */
async function strike(
  scene: Scene,
  task: EffectTask,
  { kind, step }: EffectFault,
): Promise<Outcome[]> {
  const { stage, caller, successor, provider } = scene;
  const { done } = await stage.runUntil(caller, task, step);
  if (kind === 'SIGKILL') {
    await caller.kill();
    const second = successor.run(task);
    scene.caller = await stage.startReplica();
    return [await second];
  }
  if (kind === 'SIGSTOP') {
    const second = successor.run(task);
    // In SQLite, a paused transaction blocks the successor.
    await (stage.hasServer ? second : Promise.race([second, pause(1.5 * TTL_MS)]));
    caller.resume();
    return await Promise.all([done, second]);
  }
  if (kind === 'lost answer') await stage.loseAnswer(caller);
  else {
    provider.losing.add(task.id);
    caller.resume();
  }
  const outcome = await done;
  if (provider.losing.size > 0) throw new Error('the provider has lost no response');
  return [outcome];
}
