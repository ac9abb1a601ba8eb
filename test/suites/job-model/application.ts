/**
 * The application under test, which consists of scripted job handlers, a schedule, and an emulated
 * external API (the provider) for effects.
 */
import {
  type DatabaseSchedule,
  type EffectCall,
  HoldfastError,
  type JobFailure,
  NonRetryableError,
  type Job as RunningJob,
} from '../../../packages/holdfast/src/index.ts';
import type {
  Attempt,
  Effect,
  EffectPlan,
  Job,
  JobWrite,
  RecordedCall,
  Settings,
  Step,
  Write,
} from './history.ts';
import { IDEMPOTENT_FOR_MS } from './promises.ts';
import { failIfHung, Process, START_MS } from './simulation.ts';
import type { Host, Replica, ReplicaName, World } from './world.ts';

export const SCHEDULE = 'report';
const SNOOZE_MS = 3_000;
const SLEEP_MS = 2_500;
const EFFECT_TIMEOUT_MS = 2_000;
/**
 * How many requests fail while the provider is down. An idempotent effect makes three requests per
 * attempt, so this is longer than the four attempts that a job gets by default.
 */
const OUTAGE_REQUESTS = 13;

export async function startReplica(
  world: World,
  name: ReplicaName,
  settings: Settings,
): Promise<void> {
  const process = new Process(world.simulation);
  const options = { clock: process, retention: `${settings.retention}ms`, log() {} } as const;
  const holdfast = await world.network.bypass(process, async () => {
    const started = await failIfHung(`Starting ${name}`, world.database.client.guard(options));
    // These methods load their code on first use, which takes real time, so trigger the loading now
    // with an invalid call.
    const groups = [started.jobs, started.effects, started.schedules];
    await Promise.allSettled(groups.map((methods) => methods.list({ waitTimeout: -1 })));
    return started;
  });
  const isWorker = name !== 'api' && settings.backgroundWorkers >= (name === 'worker 1' ? 1 : 2);
  if (name !== 'api') world.history.deployments.push(settings);
  const replica = defineJobs(world, { name, process, settings, isWorker, holdfast });
  world.replicas.set(name, replica);
  world.everStarted.push(replica);
}

function defineJobs(world: World, host: Host): Replica {
  const { holdfast, settings } = host;
  const { retention, coalesce, retries, hasOnFailure, backgroundWorkers, ...common } = settings;
  const findJob = (name: Job['name'], id: string, payload: string) =>
    world.history.jobs.find((job) => (name === 'task' ? job.label === payload : job.id === id))!;
  const define = (name: Job['name']) =>
    host.name === 'api'
      ? holdfast.defineJob<string, unknown, number>(name)
      : holdfast.defineJob<string, unknown, number>(
          name,
          (payload: string, running): Promise<unknown> =>
            new Handler(world, host, findJob(name, running.id, payload), running).run(),
          {
            ...common,
            backoff: `${common.backoff}ms`,
            initialCheckpoint: 0,
            coalesce: coalesce && name === 'sync',
            worker: host.isWorker,
            ...(!common.atMostOnce && retries !== undefined && { retries }),
            ...(hasOnFailure && {
              onFailure: (tx: unknown, failure: JobFailure<string>) =>
                handleFailure(world, host, {
                  tx,
                  failure,
                  job: findJob(name, failure.id, failure.payload),
                }),
            }),
          },
        );
  const types = { task: define('task'), sync: define('sync') };
  const hasSchedule = host.name !== 'api' && world.hasSchedule;
  return { ...host, types, schedule: hasSchedule ? startSchedule(world, host, types) : undefined };
}

/**
 * The `onFailure` handler. It writes a row before it may throw, so the model can check that the row
 * is rolled back.
 */
function handleFailure(
  world: World,
  host: Host,
  { tx, failure, job }: { tx: unknown; failure: JobFailure<string>; job: Job },
): unknown {
  const { reason, effectsInDoubt } = failure;
  const label = `onFailure call ${job.failureCalls.length + 1} for ${job.label}`;
  const call = {
    at: world.history.note(`    ${host.name} starts ${label} (${reason})`),
    effectsInDoubt,
  };
  job.failureCalls.push(call);
  world.count(`onFailure: reason is ${reason}`);
  if (effectsInDoubt.length > 0) world.count('onFailure: has an effect in doubt');
  const finish = () => {
    const plan = job.script.onFailure;
    if (plan === 'returns' || (plan === 'throws once' && job.failureCalls.length > 1)) return;
    world.count(`onFailure: ${plan}`);
    if (plan === 'throws once') world.listeners['onFailure throws'].shift()?.(job, host);
    // With a backoff, using up all the attempts would take minutes.
    const givesUp = plan === 'keeps throwing' && host.settings.backoff > 0;
    throw new (givesUp ? NonRetryableError : Error)('onFailure failed.');
  };
  const written = world.write(tx, { kind: 'failure', label, job, call }, undefined);
  return written instanceof Promise ? written.then(finish) : finish();
}

class Handler {
  readonly #world: World;
  readonly #host: Host;
  readonly #job: Job;
  readonly #running: RunningJob<unknown, number>;
  readonly #attempt: Attempt;

  constructor(world: World, host: Host, job: Job, running: RunningJob<unknown, number>) {
    const label = `${job.label} attempt ${running.attempt}`;
    const began = world.history.note(`    ${host.name} starts ${label}`);
    this.#world = world;
    this.#host = host;
    this.#job = job;
    this.#running = running;
    this.#attempt = {
      label,
      began,
      number: running.attempt,
      settings: host.settings,
      process: host.process,
      newEffects: [],
    };
    job.attempts.push(this.#attempt);
  }

  async run(): Promise<string> {
    const { script } = this.#job;
    const { signal, checkpoint } = this.#running;
    const noteStop = () => (this.#attempt.stopped ??= this.#world.history.now());
    if (signal.aborted) noteStop();
    signal.addEventListener('abort', () => {
      noteStop();
      if (HoldfastError.is(signal.reason, 'deadline-exceeded'))
        this.#noteError('other', 'times out');
    });
    try {
      for (const [at, step] of script.steps.entries())
        if (script.startsOver || at >= checkpoint) await this.#take(step, at);
      if (script.end === 'always throw') throw this.#noteError('planned', 'throws');
      this.#attempt.finished = this.#world.history.now();
      if (script.end === 'complete')
        await this.#commit('completed', (callback) => this.#running.complete(callback));
      return this.#attempt.label;
    } catch (error) {
      if (!signal.aborted) this.#noteError('other', 'fails');
      throw error;
    } finally {
      noteStop();
    }
  }

  async #take(step: Step, at: number): Promise<unknown> {
    const running = this.#running;
    if (typeof step === 'object') return await this.#runEffect(step, at);
    if (step === 'sleep') return await this.#host.process.sleep(SLEEP_MS);
    if (step === 'checkpoint') {
      await this.#commit(at + 1, (callback) => running.saveCheckpoint(at + 1, callback));
      const isRepeated = !this.#world.isFirstTime(`${this.#job.label} saves ${at}`);
      return this.#world.count(`handler: ${isRepeated ? 'repeated' : 'new'} checkpoint`);
    }
    if (!this.#world.isFirstTime(`${this.#job.label} reaches ${at}`)) return;
    if (step === 'throw') throw this.#noteError('planned', 'throws');
    if (step === 'give up') {
      this.#world.listeners['gives up'].shift()?.(this.#job, this.#host);
      throw this.#noteError('fatal', 'gives up');
    }
    if (this.#host.settings.atMostOnce || running.signal.aborted) return;
    const now = this.#world.history.note(`    ${this.#attempt.label} snoozes`);
    this.#attempt.snoozedUntil = Math.floor(now) + SNOOZE_MS;
    this.#world.count('handler: snoozes');
    return running.snooze(SNOOZE_MS);
  }

  async #commit(
    to: JobWrite['to'],
    transact: (callback: (tx: unknown) => unknown) => Promise<unknown>,
  ): Promise<void> {
    let write: Write | undefined;
    await transact((tx) => {
      write = this.#describeWrite(to);
      return this.#world.write(tx, write, this.#attempt.label);
    });
    write!.isAcknowledged = true;
  }

  #describeWrite(to: JobWrite['to']): Write {
    const label = `${this.#attempt.label} (${typeof to === 'number' ? `checkpoint ${to}` : to})`;
    const from = this.#running.checkpoint;
    return { kind: 'job', label, job: this.#job, attempt: this.#attempt, from, to };
  }

  async #runEffect(plan: EffectPlan, at: number): Promise<void> {
    const world = this.#world;
    const effect = findEffect(world, { ...plan, id: `${this.#job.label}/${at}`, job: this.#job });
    const isNew = effect.calls.length === 0;
    this.#attempt.hasUsedEffect ||= !effect.calls.some(({ status }) => status === 'resolved');
    const { settings } = this.#host;
    const call: RecordedCall = {
      began: world.history.now(),
      ended: Infinity,
      settings,
      status: 'unknown',
    };
    effect.calls.push(call);
    const { request, options } = describeEffect(world, this.#host, effect);
    call.value = await this.#running.effect(effect.id, request, options as never);
    call.status = 'resolved';
    // If the attempt has timed out in the meantime, we can't tell whether the effect completed
    // first.
    if (isNew && plan.reply === 'responds' && !this.#running.signal.aborted)
      this.#attempt.newEffects.push(world.history.now());
    world.count(`handler: effect ${plan.hasStore ? 'with' : 'without'} store`);
  }

  #noteError(kind: NonNullable<Attempt['error']>['kind'], verb: string): Error {
    if (!this.#attempt.error) {
      this.#attempt.error = {
        kind: this.#running.signal.aborted ? 'other' : kind,
        at: this.#world.history.note(`    ${this.#attempt.label} ${verb}`),
      };
      this.#world.count(`handler: ${verb}`);
    }
    return kind === 'fatal'
      ? new NonRetryableError('The handler gave up.')
      : new Error('The handler failed.');
  }
}

/** Returns the effect with this ID, and adds it to the history if it's new. */
export function findEffect(
  { history }: World,
  plan: EffectPlan & Pick<Effect, 'id' | 'job'>,
): Effect {
  if (!history.effects.some(({ id }) => id === plan.id))
    history.effects.push({ ...plan, calls: [], requests: [], responses: [], permissions: [] });
  return history.effects.find(({ id }) => id === plan.id)!;
}

/** Every response is unique, so a result shows which response it came from. */
export function addResponse({ history }: World, effect: Effect): string {
  const value = `response ${effect.responses.length + 1}`;
  effect.responses.push({ at: history.now(), value });
  return value;
}

/** Returns the arguments for an `effect` call. Its `request` callback emulates the provider. */
export function describeEffect(world: World, { process }: Host, effect: Effect) {
  const { history } = world;
  const request = async ({ idempotencyKey: key }: EffectCall<null>): Promise<string> => {
    const isScripted = effect.requests.length < (effect.reply === 'is down' ? OUTAGE_REQUESTS : 1);
    const reply = isScripted ? effect.reply : 'responds';
    const at = history.note(`    the provider gets ${effect.id} and ${reply}`);
    effect.requests.push({ at, key, isDeclined: reply === 'declines' });
    world.count(`provider: ${reply}`);
    await process.sleep(reply === 'responds late' ? 3 * EFFECT_TIMEOUT_MS : 5);
    if (reply === 'declines') throw new Error('declined');
    if (reply === 'fails' || reply === 'is down') throw new Error('failed');
    return addResponse(world, effect);
  };
  const recover = () => {
    world.count('provider: is asked to recover');
    if (effect.reply !== 'fails') return { response: addResponse(world, effect) };
    effect.permissions.push(history.note(`    recover allows another call for ${effect.id}`));
    return 'call-again' as const;
  };
  const store = (tx: unknown, response: string) =>
    world.write(
      tx,
      { kind: 'store', label: `${effect.id} stores ${response}`, effect, response },
      response,
    );
  const options = {
    payload: null,
    timeout: EFFECT_TIMEOUT_MS,
    hadNoEffect: (error: unknown) => (error as Error).message === 'declined',
    idempotentFor: effect.style === 'idempotent' ? (`${IDEMPOTENT_FOR_MS}ms` as const) : undefined,
    recover: effect.style === 'recover' ? recover : undefined,
    store: effect.hasStore ? store : undefined,
  };
  return { request, options };
}

/**
 * Starts the schedule. About half of its runs throw once, and some of those errors aren't
 * retryable. A run that commits also enqueues a job, which fails until an operator retries it.
 */
function startSchedule(world: World, host: Host, types: Replica['types']): DatabaseSchedule {
  const { history } = world;
  const run = (tx: unknown, { id, scheduledAt }: { id: string; scheduledAt: Date }) => {
    const { random } = world.simulation;
    if (world.isFirstTime(`run ${id}`) && random.chance(0.5))
      throw new (random.chance(0.4) ? NonRetryableError : Error)('The run failed.');
    const label = `the run for ${id}`;
    const write: Write = { kind: 'run', label, id, scheduledAt: scheduledAt.getTime() - START_MS };
    const script = {
      steps: ['give up'],
      end: 'complete',
      startsOver: false,
      onFailure: 'returns',
    } as const;
    const job = world.addJob({ name: 'task', orderingKey: 'a', script, run: id });
    job.enqueues.push({
      began: history.now(),
      settings: host.settings,
      get ended() {
        return write.committed ?? Infinity;
      },
      get created() {
        return write.committed !== undefined;
      },
      status: 'resolved',
    });
    world.count('schedule: runs');
    const enqueued = types.task.enqueue(job.payload, { tx, id: job.id, orderingKey: 'a' });
    const finish = () => world.write(tx, write, label);
    return enqueued instanceof Promise ? enqueued.then(finish) : finish();
  };
  const onFailure = (tx: unknown, { id }: { id: string }) => {
    world.count('onFailure: is called for a scheduled run');
    return world.write(tx, { kind: 'run failure', label: `onFailure for ${id}`, id }, undefined);
  };
  return host.holdfast.schedule(SCHEDULE, '0 * * * *', run, {
    historyMax: 2,
    worker: host.isWorker,
    ...(host.settings.hasOnFailure && { onFailure }),
  });
}
