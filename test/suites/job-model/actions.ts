/**
 * The actions that a random sequence can take. An action starts its call and returns right away, so
 * the call overlaps with later actions. To add an action, add an entry to `ACTIONS`.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import * as fc from 'fast-check';
import type { EnqueueOptions } from '../../../packages/holdfast/src/index.ts';
import { addResponse, describeEffect, findEffect, SCHEDULE, startReplica } from './application.ts';
import { completionsOf } from './facts.ts';
import type { Effect, Enqueue, Job, Listed, Operation, RecordedCall, Write } from './history.ts';
import * as inputs from './inputs.ts';
import { HOUR_MS, type JobInput, MINUTE_MS, type Mix, MONTH_MS } from './inputs.ts';
import { START_MS, type Trap } from './simulation.ts';
import type { Host, Replica, World } from './world.ts';

export interface Context {
  readonly world: World;
  readonly replica: Replica;
  /**
   * Call this once the action has had an effect. An action that finds nothing to act on isn't
   * counted.
   */
  readonly count: () => void;
}

export type Topic =
  | 'enqueue'
  | 'wait'
  | 'failure'
  | 'look'
  | 'operate'
  | 'retryFailed'
  | 'includeOrdered'
  | 'effect'
  | 'schedule'
  | 'runDueJobs'
  | 'fault'
  | 'time';

export interface Action<Input = never> {
  readonly topic: Topic;
  readonly weight: number;
  readonly input: (mix: Mix) => fc.Arbitrary<unknown>;
  /**
   * Starts the action. The simulation is paused until the result settles, so awaiting a Holdfast
   * call here would hang.
   */
  run(context: Context, input: Input): unknown;
}

function action<Input>(
  [topic, weight]: readonly [Topic, number],
  input: fc.Arbitrary<Input> | ((mix: Mix) => fc.Arbitrary<Input>),
  run: (context: Context, input: Input) => unknown,
): Action {
  return { topic, weight, input: typeof input === 'function' ? input : () => input, run };
}

/** Picks a target by counting back from the newest candidate. */
const target = fc.nat(5);
const RETRIES: readonly Operation['kind'][] = ['retry', 'restart', 'retryFailed'];
const none = fc.constant(undefined);
const typeName = fc.constantFrom<Job['name']>('task', 'task', 'task', 'sync');
const jobList = (mix: Mix) => fc.array(inputs.job(mix), { minLength: 1, maxLength: 4 });
const atWrite = fc.constantFrom(1, 1, 2, 3, 4);
const freezeMs = fc.constantFrom(3_000, 25_000, 10 * MINUTE_MS, 10 * MINUTE_MS);

export const ACTIONS: Record<string, Action> = {
  enqueue: action(['enqueue', 10], inputs.job, (context, input) =>
    enqueue(context, addJob(context.world, input)),
  ),

  enqueueMany: action(['enqueue', 3], jobList, ({ world, replica, count }, list) => {
    const jobs = addJobs(world, list);
    const call = world.call(
      replica,
      `enqueueMany ${jobs.map(describe).join(', ')}`,
      async (own) => {
        const result = await replica.types[jobs[0]!.name].enqueueMany(jobs.map(toEntry));
        for (const [at, job] of jobs.entries())
          noteId(world, job, { call: own, id: result.ids[at]! });
        const others = jobs.filter((job) => !job.duplicates.has(own));
        if (result.created === others.length) Object.assign(own, { created: true });
        count();
        return result.created;
      },
    );
    for (const job of jobs) job.enqueues.push(call);
  }),

  'enqueue with tx': action(['enqueue', 3], jobList, (context, list) =>
    enqueueInTransaction(context, list, 'commit'),
  ),

  'enqueue and roll back': action(['enqueue', 1], jobList, (context, list) =>
    enqueueInTransaction(context, list, 'roll back'),
  ),

  'enqueue again': action(['wait', 2], target, (context, back) => {
    const job = pick(context.world.history.jobs.filter(canRepeat), back);
    if (job) enqueue(context, job);
  }),

  enqueueAndWait: action(['wait', 4], inputs.job, (context, input) =>
    enqueueAndWait(context, addJob(context.world, input)),
  ),

  'enqueueAndWait again': action(['wait', 1], target, (context, back) => {
    const job = pick(context.world.history.jobs.filter(canRepeat), back);
    if (job) enqueueAndWait(context, job);
  }),

  get: action(['operate', 2], target, (context, back) => {
    const job = pick(
      context.world.history.jobs.filter(({ id }) => id),
      back,
    );
    if (job) void get(context, job);
  }),

  list: action(['look', 2], none, (context) => void list(context).catch(() => {})),

  cancel: action(
    ['operate', 2],
    fc.record({ back: target, force: inputs.chance(25) }),
    (context, input) => operateOnJob(context, { kind: 'cancel', ...input }),
  ),

  retry: action(
    ['operate', 2],
    fc.record({ back: target, force: fc.boolean() }),
    (context, input) => operateOnJob(context, { kind: 'retry', ...input }),
  ),

  restart: action(
    ['operate', 2],
    fc.record({ back: target, force: fc.boolean() }),
    (context, input) => operateOnJob(context, { kind: 'restart', ...input }),
  ),

  /**
   * Waits for a job to fail before acting, because `onFailure` usually commits within milliseconds
   * and an action at a random time would rarely overlap with it.
   */
  'operate on the next job that is failing': action(
    ['failure', 2],
    fc.record({
      kind: fc.constantFrom('cancel', 'retry', 'restart'),
      force: inputs.chance(30),
      when: fc.constantFrom('gives up', 'onFailure throws'),
      afterMs: fc.constantFrom(0, 3, 8, 50),
    }),
    (context, { when, afterMs, ...input }) => {
      const { world, replica } = context;
      world.listeners[when].push((job) =>
        replica.process.wakeAt(world.simulation.nowMs + afterMs, () =>
          operateOnJob(context, { ...input, back: 0 }, [job]),
        ),
      );
    },
  ),

  'strike the next worker whose job gives up': action(
    ['failure', 2],
    fc.record({
      // After a job gives up, its worker makes three writes that a fault can hit: it records the
      // failure, claims the job again, and runs `onFailure` in a transaction.
      at: fc.constantFrom(
        { writesLeft: 1, isForTransaction: true },
        { writesLeft: 1, isForTransaction: true },
        { writesLeft: 1 },
        { writesLeft: 2 },
      ),
      fault: fc.constantFrom(
        { text: 'crashes', frozenMs: Infinity },
        { text: 'writes', frozenMs: 25_000 },
        { text: 'loses a request', loses: 'request', frozenMs: 0 } as const,
        { text: 'loses a response', loses: 'response', frozenMs: 0 } as const,
      ),
    }),
    (context, { at, fault }) =>
      context.world.listeners['gives up'].push((_, replica) =>
        setTrap({ ...context, replica }, { ...fault, ...at }),
      ),
  ),

  'cancel by key': action(['operate', 1], target, (context, back) => {
    const { name, orderingKey } =
      pick(
        listOpenJobs(context.world).filter((job) => job.orderingKey),
        back,
      ) ?? {};
    if (!name || !orderingKey) return;
    const covers = (job: Job) => job.name === name && job.orderingKey === orderingKey;
    operate(
      context,
      `cancel ${name} jobs with key ${orderingKey}`,
      { kind: 'cancelKey', covers },
      () => context.replica.types[name].cancel({ orderingKey }),
    );
  }),

  cancelFailed: action(['operate', 1], typeName, (context, name) => {
    const covers = (job: Job) => job.name === name;
    operate(context, `cancelFailed ${name}`, { kind: 'cancelFailed', covers }, () =>
      context.replica.holdfast.jobs.cancelFailed({ name }),
    );
  }),

  retryFailed: action(['retryFailed', 2], typeName, (context, name) =>
    retryFailed(context, { name }, false),
  ),

  'retryFailed with includeOrdered': action(['includeOrdered', 2], typeName, (context, name) =>
    retryFailed(context, { name }, true),
  ),

  effect: action(
    ['effect', 3],
    fc.record({ id: fc.constantFrom('e1', 'e2', 'e3'), plan: inputs.effectPlan }),
    ({ world, replica, count }, { id, plan }) => {
      const effect = findEffect(world, { ...plan, id, job: undefined });
      const { request, options } = describeEffect(world, replica, effect);
      const make = () => replica.holdfast.effect(id, request, options as never).finally(count);
      effect.calls.push(world.call(replica, `effect ${id}`, make));
    },
  ),

  'resolve an effect': action(
    ['effect', 4],
    fc.record({ back: target, choice: fc.nat(5) }),
    (context, input) => {
      const { effects } = context.world.history;
      const resolveOne = ({ items }: { items: readonly { id: string }[] }) => {
        // `effects.list` omits completed effects, but an operator can sometimes still correct their
        // responses, so fall back to all effects.
        const listed = effects.filter((effect) => items.some(({ id }) => id === effect.id));
        const effect = pick(listed.length > 0 ? listed : effects, input.back);
        return effect && resolveEffect(context, effect, (actions) => pick(actions, input.choice));
      };
      context.replica.holdfast.effects.list().then(resolveOne, () => {});
    },
  ),

  withIdempotencyKey: action(
    ['effect', 3],
    fc.record({
      key: fc.constantFrom('k1', 'k2'),
      throws: fc.constantFrom(false, false, false, true),
    }),
    ({ world, replica, count }, { key, throws }) => {
      const call = world.call(replica, `withIdempotencyKey ${key}`, (own) => {
        const callback = (tx: unknown) => {
          const label = `${key} write ${world.history.writes.length}`;
          const written = world.write(tx, { kind: 'key', label, key, call: own }, label);
          if (!throws) return written;
          return written instanceof Promise ? written.then(rollBack) : rollBack();
        };
        return replica.holdfast.withIdempotencyKey(key, callback).finally(count);
      });
      world.history.keyCalls.push({ key, call });
    },
  ),

  trigger: action(
    ['schedule', 2],
    fc.record({ extra: fc.boolean(), includeOrdered: fc.boolean(), waits: fc.boolean() }),
    async (context, { waits, ...options }) => {
      const { holdfast, schedule } = context.replica;
      const label = `trigger ${JSON.stringify(options)}`;
      const call = operate(context, label, { kind: 'trigger', covers: () => false }, async () => {
        await (waits && schedule
          ? schedule.triggerAndWait(options)
          : holdfast.schedules.trigger(SCHEDULE, options));
      });
      const covers = (job: Job) => job.run !== undefined;
      context.world.history.operations.push({
        kind: 'retryFailed',
        call,
        covers,
        isForced: options.includeOrdered,
      });
      // `triggerAndWait` imports a module, which takes real time. Awaiting a second import gives
      // the first one time to finish.
      await nextTurn();
      await import('node:os');
    },
  ),

  pause: action(['schedule', 1], none, (context) =>
    operate(context, 'pause', { kind: 'pause', covers: () => false }, () =>
      context.replica.holdfast.schedules.pause(SCHEDULE),
    ),
  ),

  resume: action(['schedule', 1], none, (context) => void resume(context)),

  runDueJobs: action(
    ['runDueJobs', 1],
    fc.constantFrom(MINUTE_MS, 4_000, 1_000),
    (context, timeoutMs) => {
      // The `api` replica has no handlers, so it would have nothing to run.
      const { world, replica: chosen } = context;
      const replica = chosen.name === 'api' ? world.replicas.get('worker 2')! : chosen;
      if (!replica.process.isFrozen) runDueJobs({ ...context, replica }, timeoutMs);
    },
  ),

  crash: action(['fault', 1], atWrite, (context, writesLeft) =>
    setTrap(context, { writesLeft, text: 'crashes', frozenMs: Infinity }),
  ),

  freeze: action(
    ['fault', 1],
    fc.record({ writesLeft: atWrite, frozenMs: freezeMs }),
    (context, input) => setTrap(context, { ...input, text: 'writes' }),
  ),

  'lose a request': action(['fault', 1], atWrite, (context, writesLeft) =>
    setTrap(context, { writesLeft, loses: 'request', text: 'loses a request', frozenMs: 0 }),
  ),

  'lose a response': action(
    ['fault', 2],
    fc.record({ writesLeft: atWrite, frozenMs: fc.oneof(fc.constant(0), freezeMs) }),
    (context, input) => setTrap(context, { ...input, loses: 'response', text: 'loses a response' }),
  ),

  disconnect: action(
    ['fault', 1],
    fc.constantFrom(1_000, 15_000),
    ({ world, replica, count }, ms) => {
      replica.process.offlineUntilMs = replica.process.now() + ms;
      world.noteTrouble(`${replica.name} is offline for ${ms} ms`, ms);
      count();
    },
  ),

  redeploy: action(
    ['fault', 1],
    (mix) => fc.record({ next: inputs.settings(mix), drain: fc.constantFrom(0, 3_000) }),
    async ({ world, replica, count }, { next, drain }) => {
      // Don't let a redeploy remove `onFailure`. If no worker had it, each job that's waiting for
      // it would take minutes to fail.
      const settings = {
        ...next,
        hasOnFailure: next.hasOnFailure || replica.settings.hasOnFailure,
      };
      world.noteTrouble(
        `${replica.name} is redeployed with ${JSON.stringify(settings)}`,
        drain + 5_000,
      );
      replica.process.traps = [];
      world.call(replica, 'close', () => replica.holdfast.close({ drain }));
      await startReplica(world, replica.name, settings);
      count();
    },
  ),

  'let seconds pass': action(
    ['time', 2],
    fc.constantFrom(2, 6, 24),
    async ({ world, count }, seconds) => {
      await letTimePass(world, seconds * 1_000);
      count();
    },
  ),

  /** Skipping ahead also gets rows pruned, because the replicas prune when they wake up. */
  'skip ahead': action(
    ['time', 2],
    fc.constantFrom(2 * MINUTE_MS, 2 * MINUTE_MS, 2 * HOUR_MS, MONTH_MS + HOUR_MS),
    async ({ world, count }, ms) => {
      await skipAhead(world, ms);
      count();
    },
  ),
};

/**
 * Advances simulated time in hops, which avoids most polls. Each hop is too short for Holdfast to
 * mistake it for an outage.
 */
export async function letTimePass({ simulation }: World, ms: number): Promise<void> {
  for (let leftMs = ms; leftMs > 0; leftMs -= 2_000) {
    await simulation.run(250);
    simulation.nowMs += 1_750;
  }
}

export async function skipAhead(world: World, ms: number): Promise<void> {
  world.noteTrouble(`${ms / MINUTE_MS} minutes pass`, ms, { isPause: true });
  await world.simulation.skip(ms);
}

export function resume(context: Context): RecordedCall {
  const { holdfast } = context.replica;
  return operate(context, 'resume', { kind: 'resume', covers: () => false }, () =>
    holdfast.schedules.resume(SCHEDULE),
  );
}

export function runDueJobs({ world, replica, count }: Context, timeoutMs: number): void {
  const call = world.call(replica, `runDueJobs for ${timeoutMs} ms`, async () => {
    const began = world.history.now();
    let isInterrupted = true;
    try {
      const result = await replica.holdfast.runDueJobs({ timeout: timeoutMs });
      isInterrupted = result.hasTimedOut;
      for (const [outcome, times] of Object.entries(result))
        world.count(`runDueJobs: ${outcome}`, Number(times));
      count();
      return result;
    } finally {
      if (isInterrupted) world.history.troubles.push({ from: began, until: world.history.now() });
    }
  });
  world.history.dueRuns.push({ call, timeoutMs, isWorker: replica.isWorker });
}

export async function list({ world, replica, count }: Context): Promise<readonly Listed[]> {
  const began = world.history.now();
  const { items } = await replica.holdfast.jobs.list({ limit: 500 });
  world.history.listings.push({ began, ended: world.history.now(), items });
  count();
  return items;
}

export async function get({ world, replica, count }: Context, job: Job): Promise<void> {
  const call = world.call(replica, `get ${job.label}`, async () => {
    const found = await replica.holdfast.jobs.get(job.name, job.id!);
    if (!found) return undefined;
    const { state, failureHandler, effect, attempts, payload, result, coalescedInto } = found;
    return { state, failureHandler, effect, attempts, payload, result, coalescedInto };
  });
  await call.done;
  if (call.status !== 'resolved') return;
  job.reports.push(call);
  count();
}

type Resolution = 'response' | 'call-again' | 'abandon' | 'reopen' | 'acknowledge';

/** Reads the effect first, as an operator would, and takes one of the actions that it offers. */
export async function resolveEffect(
  context: Context,
  effect: Effect,
  choose: (actions: readonly Resolution[]) => Resolution | undefined,
): Promise<void> {
  const { world, replica } = context;
  const report = await replica.holdfast.effects.get(effect.id).catch(() => undefined);
  const choice = report && choose(report.actions);
  if (!choice) return;
  if (choice === 'call-again') effect.permissions.push(world.history.now());
  const resolution = choice === 'response' ? { response: addResponse(world, effect) } : choice;
  const operation = {
    kind: choice === 'abandon' ? 'abandon' : 'resolve',
    covers: (job: Job) => job === effect.job,
  } as const;
  operate(context, `resolve ${effect.id} with ${choice}`, operation, () =>
    replica.holdfast.effects.resolve(effect.id, resolution, { version: report.version }),
  );
}

function addJob(
  world: World,
  { sync, orderingKey, uniqueKey, when, script, ...input }: JobInput,
): Job {
  // If the ID were generated, the result of `enqueueMany` wouldn't show which entries were
  // duplicates.
  const id = uniqueKey && input.id === 'generated' ? 'own' : input.id;
  const timing = when && 'runAt' in when ? { runAt: world.simulation.nowMs + when.runAt } : when;
  // A `sync` job shares its payload with others, so its handler can only recognize it by its ID.
  const identity = sync
    ? ({ name: 'sync', payload: sync } as const)
    : ({ name: 'task', ...(id !== 'own' && { id: id === 'generated' ? undefined : id }) } as const);
  return world.addJob({ ...identity, ...timing, orderingKey, uniqueKey, script });
}

/**
 * Adds a list of jobs to the history, making sure that they have the same type and different IDs.
 */
function addJobs(world: World, list: readonly JobInput[]): Job[] {
  const [first] = list;
  return list.map((input) => {
    const id = input === first || input.id === 'generated' ? input.id : 'own';
    return addJob(world, { ...input, id, sync: first!.sync && (input.sync ?? first!.sync) });
  });
}

/** Records the ID that an enqueue returned. That's another job's ID if the unique key was taken. */
function noteId(world: World, job: Job, { call, id }: { call: RecordedCall; id: string }): void {
  job.id ??= id;
  // A transaction's callback may run again, with a different result.
  if (id === job.id) job.duplicates.delete(call);
  else job.duplicates.set(call, id);
  if (job.uniqueKey) world.count(`uniqueKey: ${id === job.id ? 'own ID' : 'duplicate'}`);
}

function toOptions({ id, orderingKey, uniqueKey, delay, runAt }: Job): EnqueueOptions {
  return {
    id,
    orderingKey,
    uniqueKey,
    delay: delay === undefined ? undefined : `${delay}ms`,
    runAt: runAt === undefined ? undefined : new Date(START_MS + runAt),
  };
}

function toEntry(job: Job): EnqueueOptions & { payload: string } {
  return { payload: job.payload, ...toOptions(job) };
}

function describe({
  label,
  name,
  id,
  payload,
  orderingKey,
  uniqueKey,
  delay,
  runAt,
  script,
}: Job): string {
  const steps = script.steps.map((step) =>
    typeof step === 'string' ? step : `${step.style} effect`,
  );
  const options = {
    id: id === label ? undefined : id,
    sync: name === 'sync' ? payload : undefined,
    orderingKey,
    uniqueKey,
    delay,
    runAt,
    onFailure: script.onFailure === 'returns' ? undefined : script.onFailure,
  };
  const details = Object.entries(options).flatMap(([key, value]) =>
    value === undefined ? [] : `${key}=${value}`,
  );
  const plan = [...(script.startsOver ? ['start over'] : []), ...steps, script.end];
  return [label, ...details, `[${plan.join(', ')}]`].join(' ');
}

function enqueue({ world, replica, count }: Context, job: Job): void {
  const call: Enqueue = world.call(replica, `enqueue ${describe(job)}`, async () => {
    const { id, created } = await replica.types[job.name]
      .enqueue(job.payload, toOptions(job))
      .finally(count);
    noteId(world, job, { call, id });
    call.created = created;
    return { id, created };
  });
  job.enqueues.push(call);
}

function enqueueAndWait({ world, replica, count }: Context, job: Job): void {
  const call = world.call(replica, `enqueueAndWait ${describe(job)}`, () =>
    replica.types[job.name].enqueueAndWait(job.payload, toOptions(job)).finally(count),
  );
  job.enqueues.push(call);
  job.waits.push(call);
}

/**
 * Enqueues jobs in a transaction, and keeps it open while later events run unless that would block
 * other writers. An uncommitted unique key would block them, so a transaction with one waits before
 * it enqueues, which also gives it an outdated snapshot.
 */
async function enqueueInTransaction(
  { world, replica, count }: Context,
  list: readonly JobInput[],
  ending: 'commit' | 'roll back',
): Promise<void> {
  const { database, simulation } = world;
  const jobs = addJobs(world, list);
  const label = `enqueue ${jobs.map(describe).join(', ')} and ${ending}`;
  const write: Write = { kind: 'enqueue', label: `the transaction with ${jobs[0]!.label}` };
  const staysOpen = !database.hasOneWriter && jobs.every((job) => job.id !== 'x' && job.id !== 'y');
  const { promise: isOpen, resolve: noteOpen } = Promise.withResolvers<void>();
  const hasUniqueKey = jobs.some((job) => job.uniqueKey);
  const stayOpen = async () => {
    // MongoDB's driver may run the transaction's callback again.
    if (!staysOpen || !world.isFirstTime(label)) return;
    await new Promise<void>((resolve) => {
      const run = () => Promise.all([resolve(), call.done]);
      simulation.add({ atMs: simulation.nowMs + simulation.random.integer(1, 200), run });
      noteOpen();
    });
  };
  const call: RecordedCall & { done: Promise<unknown> } = world.call(
    replica,
    label,
    async (own) => {
      await database.client.transact(async (tx) => {
        await world.write(tx, write, undefined);
        await database.takeSnapshot(tx);
        if (hasUniqueKey) await stayOpen();
        // Bypass the simulated network, because Holdfast may use a second connection to look up the
        // job that has a unique key.
        const { ids } = await world.network.bypass(replica.process, async () =>
          replica.types[jobs[0]!.name].enqueueMany(jobs.map(toEntry), { tx }),
        );
        for (const [at, job] of jobs.entries()) noteId(world, job, { call: own, id: ids[at]! });
        if (jobs.some((job) => job.duplicates.has(own)))
          world.count('uniqueKey: tx has a duplicate');
        if (!hasUniqueKey) await stayOpen();
        count();
        if (ending === 'roll back') rollBack();
      });
      Object.assign(call, { created: true });
      await world.readRows({ isForced: true });
    },
  );
  for (const job of jobs) job.enqueues.push(call);
  await Promise.race([isOpen, call.done]);
}

function rollBack(): never {
  throw new Error('rolled back');
}

/**
 * Whether a caller can enqueue this job again. Its first call must have settled, and no other job
 * may use its ID.
 */
function canRepeat({ id, label, run, enqueues }: Job): boolean {
  return id === label && run === undefined && enqueues[0]!.status !== 'pending';
}

function listOpenJobs({ history }: World): Job[] {
  return history.jobs.filter(
    (job) =>
      job.id &&
      job.duplicates.size < job.enqueues.length &&
      completionsOf(history, job).length === 0,
  );
}

function pick<T>(candidates: readonly T[], back: number): T | undefined {
  return candidates.at(-1 - (back % candidates.length));
}

/**
 * Makes an operator's call and records it. The action is only counted if the call succeeds and
 * doesn't report that it changed 0 jobs.
 */
function operate(
  { world, replica, count }: Context,
  label: string,
  operation: Omit<Operation, 'call'>,
  make: () => Promise<unknown>,
): RecordedCall {
  const call = world.call(replica, label, async () => {
    const result = await make();
    if (result === 0) return result;
    count();
    // A retried job often finishes right away, so look at the jobs while it's still unfinished.
    if (RETRIES.includes(operation.kind)) list({ world, replica, count() {} }).catch(() => {});
    return result;
  });
  world.history.operations.push({ ...operation, call });
  return call;
}

function operateOnJob(
  context: Context,
  { kind, back, force }: { kind: 'cancel' | 'retry' | 'restart'; back: number; force?: boolean },
  candidates = listOpenJobs(context.world),
): void {
  const { world, replica } = context;
  const { name, id, label } = pick(candidates, back) ?? {};
  if (!name || !id) return;
  const operation = { kind, covers: (job: Job) => job.id === id, isForced: force === true };
  operate(context, `${kind} ${label}${force ? ' with force' : ''}`, operation, () =>
    replica.holdfast.jobs[kind](name, id, force ? { force } : {}).catch((error: Error) => {
      if (error.message.includes('has its unique key')) world.count('uniqueKey: blocks a retry');
      throw error;
    }),
  );
}

/** Lists the failed jobs and then retries them, as an operator would. */
function retryFailed(
  context: Context,
  filter: { name: Job['name'] },
  includeOrdered: boolean,
): void {
  const { jobs } = context.replica.holdfast;
  const began = context.world.history.now();
  const retry = ({ items }: Awaited<ReturnType<typeof jobs.list>>) => {
    const operation = {
      kind: 'retryFailed',
      covers: (job: Job) => job.name === filter.name,
      isForced: includeOrdered,
      listed: { began, ids: items.map(({ id }) => id) },
    } as const;
    const label = `retryFailed ${filter.name}${includeOrdered ? ' with includeOrdered' : ''}`;
    operate(context, label, operation, async () => {
      const { retried, skipped } = await jobs.retryFailed({ ...filter, includeOrdered });
      context.world.count('uniqueKey: skipped by retryFailed', skipped.uniqueKey);
      return retried;
    });
  };
  jobs.list({ ...filter, state: 'failed' }).then(retry, () => {});
}

/**
 * Arms a fault for one of the process's next writes. The action is only counted once the fault
 * strikes.
 */
function setTrap(
  { world, replica: { name, process }, count }: Omit<Context, 'replica'> & { replica: Host },
  { text, frozenMs, ...trap }: Omit<Trap, 'spring'> & { text: string; frozenMs: number },
): void {
  const spring = () => {
    const isFreeze = frozenMs > 0 && frozenMs < Infinity;
    process.frozenUntilMs = Math.max(process.frozenUntilMs, process.now() + frozenMs);
    world.noteTrouble(
      `${name} ${text}${isFreeze ? ` and freezes for ${frozenMs} ms` : ''}`,
      isFreeze ? frozenMs : 0,
      { isPause: isFreeze },
    );
    count();
  };
  process.traps.push({ ...trap, spring });
}
