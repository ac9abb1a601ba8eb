/** Runs random jobs on a few lock names, two at a time in each process. */
import { setTimeout as pause } from 'node:timers/promises';
import { type Random, seededRandom } from '../../../../packages/holdfast/src/base/random.ts';
import { isAcknowledged, listWays } from './audit.ts';
import type { Run, Worker } from './fleet.ts';
import { ISOLATIONS, type Job } from './messages.ts';
import type { World } from './world.ts';

/**
 * The lock names. A job that takes two of them does so in this order, so that jobs can't deadlock.
 */
export const NAMES = ['a', 'b', 'c', 'd', 'e'] as const;
const DELAY_MS_MAX = 10;

export class Load {
  readonly #world: World;
  readonly #random: Random;
  #loops = 0;
  #isStopping = false;

  constructor(world: World) {
    this.#world = world;
    this.#random = seededRandom(world.context.seed);
  }

  start(): void {
    const { context, workers } = this.#world;
    context.cleanup(() => {
      this.#isStopping = true;
    });
    for (const worker of [...workers, ...workers]) void this.#loop(worker);
  }

  /** Stops starting jobs, and throws if a running job doesn't finish. */
  async stop(): Promise<void> {
    this.#isStopping = true;
    await this.#world.fleet.until(() => this.#loops === 0, 'the last jobs');
  }

  /**
   * Waits until new jobs have written under every lock, and each worker has committed with both a
   * transaction lock and a lease.
   */
  async waitForProgress(when: string, workers = this.#world.workers): Promise<void> {
    const { fleet } = this.#world;
    const first = fleet.runs.length;
    const hasProgress = (): boolean => {
      const runs = fleet.runs.slice(first).filter(isAcknowledged);
      const written = runs.flatMap(({ job }) => (job.kind === 'reader' ? [] : job.names));
      return (
        NAMES.every((name) => written.includes(name)) && workers.every((one) => hasBoth(runs, one))
      );
    };
    await fleet.until(hasProgress, `the work to go on ${when}`);
  }

  async #loop(worker: Worker): Promise<void> {
    this.#loops++;
    while (!this.#isStopping) {
      const sinceMs = performance.now();
      await new Promise<void>((resolve) => this.#world.fleet.start(worker, this.#pick(), resolve));
      // A transaction lock is only used when nobody is queued, so leave gaps between jobs. On a
      // slow machine, jobs take longer and need longer gaps.
      await pause(this.#random.next() * Math.min(10 + 2 * (performance.now() - sinceMs), 200));
    }
    this.#loops--;
  }

  #pick(): Job {
    const random = this.#random;
    const [name, other] = [random.pick(NAMES), random.pick(NAMES)];
    const delay = random.next() * DELAY_MS_MAX;
    // Favor "read committed", the only level at which a transaction can be its own lock or take a
    // second one.
    if (random.next() < 0.45) {
      const names = name < other ? ([name, other] as const) : ([name] as const);
      return { kind: 'withLock', names, isolation: 'read committed', delay };
    }
    const kind = random.pick(['withLock', 'lease', 'lease', 'reader'] as const);
    const isolation = random.pick(ISOLATIONS);
    return { kind, names: [name], isolation, isSerialized: random.next() < 0.5, delay };
  }
}

function hasBoth(runs: readonly Run[], worker: Worker): boolean {
  const ways = runs.filter((run) => run.worker === worker).flatMap(listWays);
  return ways.includes('transaction locks') && ways.includes('leases with withFence');
}
