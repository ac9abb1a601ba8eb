/** The worker of one guard. It polls once for all its names, wakes their queues, and takes over from dead workers. */
import { waitAtMost } from '../../base/clock.ts';
import { refProcess, unrefProcess } from '../../base/node/system.ts';
import { CLEANUP_MS_MAX } from '../../client/serverless.ts';
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import { invalidArgument } from '../../model/errors.ts';
import type { EffectServices } from '../effects/request.ts';
import { selectLiveWorkers, WAITING } from '../job-rows.ts';
import { Loop } from '../loop.ts';
import { count, type Statement, select } from '../store/statements.ts';
import type { Tables } from '../store/tables.ts';
import type { Sweeper } from '../sweep.ts';
import type { Definition } from './definition.ts';
import { WorkerLease } from './lease.ts';
import { Queue, type QueueServices, type Selector, type WaitingState } from './queue.ts';
import { checkParked, takeOver } from './recovery.ts';
import { Results } from './results.ts';

const POLL_MS = 1_000;
const POLLS_PER_TTL_MIN = 5;
/** A poll only has to find one due job of each name and state. */
const SAMPLE_ROWS = 50;
const DUE_STATES = [...WAITING, 'parked'] as const;

type DueJob = { readonly name: string; readonly state: string };

export class Worker {
  readonly services: QueueServices;
  readonly #tables: Tables;
  readonly #sweeper: Sweeper;
  readonly #queues = new Map<string, Queue>();
  readonly #loop: Loop;
  readonly #pollMs: number;
  #polledAtMs: number | undefined;
  /** After an outage, the other workers could not renew either. They get until then, before their jobs are taken over. */
  #graceUntilMs: number | undefined;

  constructor(services: EffectServices, sweeper: Sweeper) {
    const { tables } = services;
    const lease = new WorkerLease(tables);
    this.services = {
      ...services,
      lease,
      results: new Results(tables, lease),
      suspects: new ConcurrencyLimit(1),
    };
    this.#tables = tables;
    this.#sweeper = sweeper;
    this.#loop = new Loop(tables, 'poll for jobs', () => this.#poll());
    this.#pollMs = Math.min(POLL_MS, tables.host.ttlMs / POLLS_PER_TTL_MIN);
  }

  find(name: string): Queue | undefined {
    return this.#queues.get(name);
  }

  /** A worker keeps its process running. Errors: `invalid-argument`, `closed`. */
  add(definition: Definition, selector?: Selector): Queue {
    const { name, isWorker } = definition;
    const { shutdown, results } = this.services;
    shutdown.draining.throwIfAborted();
    if (this.#queues.has(name))
      throw invalidArgument(
        `this guard already has a job or schedule "${name}": define it once, and keep its handle`,
      );
    const queue = new Queue(
      this.services,
      definition,
      isWorker ? selector : { listKeys: () => results.listKeys(name) },
    );
    this.#queues.set(name, queue);
    if (!isWorker) return queue;
    refProcess();
    void this.announce();
    this.#loop.wake();
    return queue;
  }

  async remove(queue: Queue): Promise<void> {
    const { name, isWorker } = queue.definition;
    const isPresent = this.#queues.get(name) === queue;
    if (isPresent) this.#queues.delete(name);
    if (!isPresent || !isWorker) return await queue.stop();
    unrefProcess();
    await Promise.all([queue.stop(), this.announce()]);
  }

  /** Takes no more jobs, and lets the process end. */
  drain(): void {
    for (const queue of this.#queues.values()) if (queue.definition.isWorker) unrefProcess();
    this.#queues.clear();
  }

  /** Resolves when the row of this worker has its present names, or the try has failed. */
  announce(): Promise<void> {
    const polled = [...this.#queues.values()].filter(({ definition }) => definition.isWorker);
    return this.services.lease.announce(polled.map(({ definition }) => definition.name));
  }

  /** A process that is no worker polls and sweeps only while it awaits jobs. */
  keepPolling(): void {
    this.#loop.wake(this.#pollMs);
    void this.#sweeper.sweepIfDue();
  }

  /** Ends what a call of a serverless function has begun: its sweep, and the attempt of its job if no call awaits that. */
  async prepareForFreeze(job?: { readonly name: string; readonly key: string }): Promise<void> {
    await Promise.all([
      job ? this.find(job.name)?.leave(job.key) : undefined,
      waitAtMost(this.#tables.host.clock, CLEANUP_MS_MAX, this.services.shutdown.sweeps.ended()),
    ]);
  }

  async #poll(): Promise<number | undefined> {
    const tables = this.#tables;
    const { results, lease } = this.services;
    const isWanted = ({ definition }: Queue) =>
      definition.isWorker || results.listKeys(definition.name).length > 0;
    const names = [...this.#queues.values()]
      .filter(isWanted)
      .map(({ definition }) => definition.name);
    if (names.length === 0) {
      this.#polledAtMs = undefined;
      return lease.attempts.size > 0 ? this.#pollMs : undefined;
    }
    this.#polledAtMs ??= tables.host.clock.now();
    const running = { state: 'running', namespace: tables.namespace, name: names } as const;
    const [due, counts] = await tables.send([
      this.#selectDue(names, DUE_STATES),
      count('jobs', running, ['worker']),
    ]);
    const busyWorkers = counts.map(({ worker }) => worker!);
    const hasTakenOver = await this.#takeOverFromDead(names, busyWorkers);
    // A takeover makes jobs due that the sample lacks.
    await this.#wakeQueues(names, hasTakenOver ? undefined : due);
    void this.#sweeper.sweepIfDue();
    return this.#pollMs;
  }

  async #takeOverFromDead(names: readonly string[], busy: readonly string[]): Promise<boolean> {
    const deadWorkers = await this.#findDead(busy);
    this.#updateGracePeriod();
    if (this.#graceUntilMs !== undefined || deadWorkers.length === 0) return false;
    await takeOver(this.#tables, { names, deadWorkers });
    return true;
  }

  /** Returns the workers whose leases have expired. That includes this one only if it has no attempts left to continue. */
  async #findDead(workers: readonly string[]): Promise<string[]> {
    const { lease } = this.services;
    const isAlive = lease.isValid || lease.attempts.size > 0;
    const unsure = workers.filter((key) => key !== lease.key || !isAlive);
    if (unsure.length === 0) return [];
    const [live] = await this.#tables.send([selectLiveWorkers(this.#tables)]);
    return unsure.filter((key) => !live.some((one) => one.key === key));
  }

  /** A long gap between two answers reveals an outage, and begins the grace period. Further gaps do not prolong it. */
  #updateGracePeriod(): void {
    const { clock, ttlMs } = this.#tables.host;
    const nowMs = clock.now();
    if (nowMs - this.#polledAtMs! > ttlMs / 2) this.#graceUntilMs ??= nowMs + ttlMs;
    this.#polledAtMs = nowMs;
    if (this.#graceUntilMs !== undefined && nowMs >= this.#graceUntilMs)
      this.#graceUntilMs = undefined;
  }

  /** Wakes the queues with due jobs. A full sample needs further reads, because one backlog may hide the others. */
  async #wakeQueues(
    names: readonly string[],
    sample: readonly DueJob[] | undefined,
  ): Promise<void> {
    for (const state of DUE_STATES) {
      const isComplete = sample !== undefined && sample.length < SAMPLE_ROWS;
      const due = isComplete
        ? sample.filter((job) => job.state === state)
        : await this.#findAllDue(names, state);
      for (const name of new Set(due.map((job) => job.name))) {
        if (state === 'parked') await checkParked(this.#tables, name);
        this.find(name)?.wake(state === 'parked' ? 'waiting' : state);
      }
    }
  }

  async #findAllDue(names: readonly string[], state: WaitingState | 'parked'): Promise<DueJob[]> {
    if (names.length === 0) return [];
    const [due] = await this.#tables.send([this.#selectDue(names, [state])]);
    if (due.length < SAMPLE_ROWS) return due;
    const unseen = names.filter((name) => !due.some((job) => job.name === name));
    return [...due, ...(await this.#findAllDue(unseen, state))];
  }

  #selectDue(
    name: readonly string[],
    state: readonly (WaitingState | 'parked')[],
  ): Statement<DueJob[]> {
    const where = {
      state,
      namespace: this.#tables.namespace,
      name,
      due_at: { atMost: this.#tables.calendarNow() },
    };
    return select('jobs', { columns: ['name', 'state'], where, limit: SAMPLE_ROWS });
  }
}
