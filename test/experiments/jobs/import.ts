/** Three processes that call the same job, and the faults that strike its holder. A killed process is replaced. */
import { setTimeout as pause } from 'node:timers/promises';
import { eventually, within } from '../../support/waiting.ts';
import { type ImportTask, type Outcome, TTL_MS, UNAWARE } from './messages.ts';
import type { Fault } from './plan.ts';
import type { Replica } from './replica.ts';
import { STUCK_MS, type Stage } from './stage.ts';

export const PROCESSES = 3;

export class Import {
  readonly happened: Fault[] = [];
  /** The times from a kill or a pause during a page to the first checkpoint of the successor. */
  readonly takeoversMs: number[] = [];
  readonly #stage: Stage;
  readonly #task: ImportTask;
  readonly #calls = new Map<Replica, Promise<Outcome>>();
  /** Paused processes that wait for a successor, and replacements that are starting. */
  readonly #pending: Promise<unknown>[] = [];

  constructor(stage: Stage, task: ImportTask) {
    this.#stage = stage;
    this.#task = task;
  }

  /** Returns the outcomes of the surviving callers. Throws if a fault could not be made. */
  async run(faults: readonly Fault[]): Promise<Outcome[]> {
    // Each breakpoint is set before the previous fault lets the job go on.
    let proceed = () => this.#add(PROCESSES);
    for (const [i, fault] of faults.entries()) {
      const content = fault.kind === 'unnoticed SIGSTOP' ? UNAWARE : '';
      const victim = await this.#stage.stopAt(fault.step, proceed, content);
      proceed = () => {
        if (this.#isMeasured(fault, faults[i + 1]))
          this.#track(this.#waitForProgress().then((ms) => this.takeoversMs.push(ms)));
        return this.#strike(victim, fault);
      };
    }
    await proceed();
    await Promise.all(this.#pending);
    return await within(Promise.all(this.#calls.values()), 'the result', STUCK_MS);
  }

  async killAll(): Promise<void> {
    await Promise.all([...this.#calls.keys()].map((replica) => replica.kill()));
    this.#calls.clear();
  }

  async #add(count: number): Promise<void> {
    const starting = Array.from({ length: count }, () => this.#stage.startReplica());
    for (const replica of await Promise.all(starting)) {
      const call = replica.run(this.#task);
      this.#calls.set(replica, call);
      void call.then(
        ({ error }) => error && !error.endsWith('SIGKILL') && this.#stage.context.log(error),
      );
    }
  }

  /** Leaves out takeovers that the next fault interrupts, and those that SQLite delays until the end of the pause. */
  #isMeasured({ kind, step }: Fault, next: Fault | undefined): boolean {
    if (!step.startsWith('page') || !next?.step.startsWith('page')) return false;
    if (kind === 'SIGSTOP') return this.#stage.hasServer || step.endsWith('start');
    return kind === 'SIGKILL';
  }

  async #strike(victim: Replica, fault: Fault): Promise<void> {
    if (fault.kind === 'SIGKILL') await this.#kill(victim);
    else if (fault.kind.endsWith('SIGSTOP')) this.#track(this.#resumeLate(victim));
    else if (fault.kind === 'lost answer') await this.#stage.loseAnswer(victim);
    else await this.#restart(victim);
    this.happened.push(fault);
  }

  async #kill(victim: Replica): Promise<void> {
    this.#calls.delete(victim);
    await victim.kill();
    this.#track(this.#add(1));
  }

  /** In SQLite, a paused transaction blocks the successor. So that pause also ends well after the lease has. */
  async #resumeLate(victim: Replica): Promise<void> {
    await this.#waitForProgress(this.#stage.hasServer ? Infinity : 2 * TTL_MS);
    victim.resume();
  }

  /** SQLite has no server, so all processes that call the job die at once. */
  async #restart(victim: Replica): Promise<void> {
    const { database } = this.#stage;
    if (database.restart) {
      // A replacement cannot open its guard while the database is down.
      await Promise.all(this.#pending);
      // The holder goes on while the database is down.
      await Promise.all([database.restart(), pause(50).then(() => victim.resume())]);
    } else {
      const count = this.#calls.size;
      await this.killAll();
      await this.#add(count);
    }
  }

  /** Returns how long it took until a process made progress. */
  async #waitForProgress(msMax = Infinity): Promise<number> {
    const fromMs = performance.now();
    const replicas = new Set<Replica>();
    await eventually(
      () => {
        // The set keeps a successor that is killed right after its checkpoint.
        for (const replica of this.#calls.keys()) replicas.add(replica);
        return (
          performance.now() - fromMs > msMax ||
          [...replicas].some((one) => one.progressAtMs > fromMs)
        );
      },
      'a takeover',
      STUCK_MS,
    );
    return performance.now() - fromMs;
  }

  #track(work: Promise<unknown>): void {
    work.catch(() => {});
    this.#pending.push(work);
  }
}
