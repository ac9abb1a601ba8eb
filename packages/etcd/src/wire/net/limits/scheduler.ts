/**
 * Shares the event loop fairly between a server's clients. Any work that a client can make
 * expensive runs here, including input processing, handshakes, and encoding large responses.
 *
 * Client groups take turns getting a time slice, which the group's connections share. If nothing is
 * waiting, work starts immediately.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Clock } from 'holdfast';
import { type Ending, type QueueKey, RoundRobin } from 'holdfast/internal';

/** The time that one group has before the next one follows. */
const SLICE_MS = 1;
/** After this time no further slice begins until the event loop has served its sockets and timers. */
const TURN_MS = 2;

/** Does a little work, and returns whether more is left. Must not throw. */
export type Step = () => boolean;

type Task = { readonly key: QueueKey } & ({ readonly step: Step } | { resume(): void });

export class Scheduler {
  readonly #clock: Pick<Clock, 'now'>;
  readonly #tasks = new RoundRobin<Task>();
  #sliceEndMs = Number.NEGATIVE_INFINITY;
  #isServing = false;

  constructor(clock: Pick<Clock, 'now'>) {
    this.#clock = clock;
  }

  /** Whether the present slice has used up its time. */
  readonly isOverdue = (): boolean => this.#clock.now() >= this.#sliceEndMs;

  /** Whether work waits for a slice. */
  get isBusy(): boolean {
    return !this.#tasks.isEmpty;
  }

  /** Repeats `step` in the group's slices until it returns false. It may run before this method returns. */
  add(key: QueueKey, step: Step): void {
    if (!this.#isServing) void this.#serve();
    if (this.isBusy || this.isOverdue() || this.#repeat(step)) this.#tasks.add(key, { key, step });
  }

  /**
   * Resolves in a slice of the group, which pays for the caller's work until that waits for I/O. Resolves early if `call`
   * ends, so that the queue does not keep the call in memory.
   */
  turn(key: QueueKey, call?: Ending): Promise<void> {
    if (!this.#isServing) void this.#serve();
    return new Promise((resolve) => {
      const resume = (): void => {
        removeListener?.();
        resolve();
      };
      const entry = this.#tasks.add(key, { key, resume });
      const removeListener = call?.onEnd(() => {
        this.#tasks.drop(entry);
        resolve();
      });
    });
  }

  /** Runs all steps in the group's slices, and returns the result. Returns undefined as soon as `isOver` returns true. */
  async run<T>(
    steps: Generator<unknown, T>,
    key: QueueKey,
    isOver: () => boolean,
    call?: Ending,
  ): Promise<T | undefined> {
    for (;;) {
      await this.turn(key, call);
      do {
        if (isOver()) return undefined;
        const step = steps.next();
        if (step.done) return step.value;
      } while (!this.isOverdue());
    }
  }

  async #serve(): Promise<void> {
    this.#isServing = true;
    // The first slice belongs to the work that begins at once.
    this.#sliceEndMs = this.#clock.now() + SLICE_MS;
    do {
      await nextTurn();
      const turnEndMs = this.#clock.now() + TURN_MS;
      while (this.isBusy && this.#clock.now() < turnEndMs) await this.#serveNextGroup();
    } while (this.isBusy);
    this.#isServing = false;
  }

  async #serveNextGroup(): Promise<void> {
    this.#sliceEndMs = this.#clock.now() + SLICE_MS;
    for (let task = this.#tasks.next(); task; task = this.#tasks.nextOfGroup(task.key)) {
      if ('resume' in task) {
        task.resume();
        await afterMicrotasks();
      } else if (this.#repeat(task.step)) this.#tasks.add(task.key, task);
      if (this.isOverdue()) return;
    }
  }

  /** Returns whether work is left at the end of the slice. */
  #repeat(step: Step): boolean {
    while (step()) if (this.isOverdue()) return true;
    return false;
  }
}

/** Within a microtask, Node.js runs all other microtasks before the next tick. */
function afterMicrotasks(): Promise<void> {
  return new Promise((resolve) => process.nextTick(resolve));
}
