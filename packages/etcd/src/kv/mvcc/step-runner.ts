/**
 * Runs long computations concurrently in half-millisecond time slices. The event loop gets a turn
 * between slices, no matter how many computations are waiting.
 *
 * Short computations run immediately and share a budget of one slice per event loop turn. Once
 * that's used up, they go into a queue that gets priority in every other slice.
 */

import { HoldfastError } from 'holdfast';
import { abortError } from 'holdfast/backend';
import { IN_ORDER, RoundRobin } from 'holdfast/internal';
import { type Steps, tryInOneStep } from './steps.ts';

const SLICE_MS = 0.5;
/** If the last slice ended longer ago than this, the next one starts without waiting for the event loop. */
const REST_MS = 5;

interface Task {
  readonly steps: Steps<unknown>;
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: unknown) => void;
  readonly signal: AbortSignal | undefined;
}

export interface StepRunnerOptions {
  now(): number;
  /** Resolves after the event loop has run. */
  yieldToEventLoop(): Promise<void>;
}

export class StepRunner {
  readonly #options: StepRunnerOptions;
  #tasks: Task[] = [];
  readonly #shortTasks = new RoundRobin<Task>();
  #isWorking = false;
  /** Until this time, the event loop must run before the next slice. */
  #restUntilMs = Number.NEGATIVE_INFINITY;
  /** Time that `runSync` has used in this turn of the event loop; `undefined` if it was not called. */
  #syncMs: number | undefined;
  #refusal: HoldfastError | undefined;

  constructor(options: StepRunnerOptions) {
    this.#options = options;
  }

  /** Computations have used up the time before the next turn of the event loop. */
  get isBusy(): boolean {
    return this.#syncMs !== undefined && this.#syncMs >= SLICE_MS;
  }

  /**
   * Returns the result if the first step is enough. Otherwise the computation is cancelled. It does not even
   * begin if others have used up the time before the next turn of the event loop.
   */
  runSync<T>(steps: Steps<T>): { readonly value: T } | undefined {
    this.#syncMs ??= this.#beginTurn();
    if (this.#syncMs >= SLICE_MS) return undefined;
    const sinceMs = this.#options.now();
    try {
      return tryInOneStep(steps);
    } finally {
      const now = this.#options.now();
      this.#syncMs += now - sinceMs;
      if (this.#syncMs >= SLICE_MS) this.#restUntilMs = now + REST_MS;
    }
  }

  run<T>(steps: Steps<T>, signal?: AbortSignal): Promise<T> {
    return new Promise<T>((yes, reject) => {
      const resolve = yes as (value: unknown) => void;
      this.#tasks.push({ steps, resolve, reject, signal });
      if (!this.#isWorking) void this.#work();
    });
  }

  /** Runs a computation of one step. Unlike with `run`, callers may queue any number of them. */
  runShort<T>(step: Steps<T>, signal: AbortSignal | undefined): Promise<T> {
    return new Promise<T>((yes, reject) => {
      const resolve = yes as (value: unknown) => void;
      this.#shortTasks.add(IN_ORDER, { steps: step, resolve, reject, signal });
      if (!this.#isWorking) void this.#work();
    });
  }

  /** Fails all computations with this error, including later ones. */
  stop(error: HoldfastError): void {
    this.#refusal = error;
    for (const task of this.#tasks.splice(0)) abandon(task, error);
    while (!this.#shortTasks.isEmpty) abandon(this.#shortTasks.next()!, error);
  }

  #beginTurn(): number {
    void this.#options.yieldToEventLoop().then(() => {
      this.#syncMs = undefined;
    });
    return 0;
  }

  async #work(): Promise<void> {
    this.#isWorking = true;
    // Waits for the end of the turn, so that all computations of one turn start together.
    await Promise.resolve();
    for (let isShortFirst = true; this.#hasTasks; isShortFirst = !isShortFirst) {
      if (this.#options.now() < this.#restUntilMs) await this.#options.yieldToEventLoop();
      const untilMs = this.#options.now() + SLICE_MS;
      // One task gets the whole slice. If it ends earlier, the next one gets the rest.
      do this.#advance(this.#nextTask(isShortFirst), untilMs);
      while (this.#hasTasks && this.#options.now() < untilMs);
      // Measured from the end of the slice, because its last step may have taken longer than `REST_MS`.
      this.#restUntilMs = this.#options.now() + REST_MS;
    }
    this.#isWorking = false;
  }

  get #hasTasks(): boolean {
    return this.#tasks.length > 0 || !this.#shortTasks.isEmpty;
  }

  #nextTask(isShortFirst: boolean): Task | undefined {
    if (isShortFirst) return this.#shortTasks.next() ?? this.#tasks.shift();
    return this.#tasks.shift() ?? this.#shortTasks.next();
  }

  #advance(task: Task | undefined, untilMs: number): void {
    if (!task) return;
    const { steps, signal } = task;
    const refusal = this.#refusal ?? (signal?.aborted && abortError(signal, 'rejected'));
    if (refusal) {
      abandon(task, refusal);
      return;
    }
    try {
      let step = steps.next();
      while (!step.done && this.#options.now() < untilMs) step = steps.next();
      if (step.done) task.resolve(step.value);
      else this.#tasks.push(task);
    } catch (error) {
      abandon(task, HoldfastError.from(error, 'rejected'));
    }
  }
}

/** Also runs the `finally` blocks of the computation. */
function abandon({ steps, reject }: Task, error: HoldfastError): void {
  steps.return(undefined);
  reject(error);
}
