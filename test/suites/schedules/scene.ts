/**
 * Sets up the replicas for one test. A manual clock decides which runs are due, so results don't
 * depend on the machine's speed. All tests share one schedule name and database concurrently, as an
 * application's parallel tests would.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, type TestContext, vi } from 'vitest';
import { openTestBackend } from '../../../packages/holdfast/src/backend/memory.ts';
import { ManualClock } from '../../../packages/holdfast/src/base/clock.ts';
import { realClock } from '../../../packages/holdfast/src/base/node/system.ts';
import { connect, type LockClient } from '../../../packages/holdfast/src/index.ts';
import type { DatabaseScheduleOptions } from '../../../packages/holdfast/src/jobs/schedules/options.ts';
import { PausableClock } from '../../../packages/holdfast/src/testing/index.ts';

export const NAME = 'billing';
export const EACH_MINUTE = '* * * * *';
export const BEGIN_MS = Date.UTC(2030, 0, 1);
/**
 * The timeout is long because a case may wait for a dozen polls in real time. A stuck schedule
 * still fails sooner, because `Scene.expect` limits each wait.
 */
export const CASE_LIMIT = { timeout: 280_000 };
const STEP_MS = 500;

export type RunCallback = (run: {
  scheduledAt: Date;
  attempt: number;
  signal: AbortSignal;
}) => unknown;

export interface Scheduler {
  define(cron: string, callback: RunCallback, options: DatabaseScheduleOptions): void;
  readonly controls: Record<'pause' | 'resume', (name: string) => Promise<void>>;
  /**
   * `isDecided` means that every run due by `nowMs` can be opened or skipped without waiting for
   * more real time.
   */
  readStatus(
    nowMs: number,
  ): Promise<{ cron: string; isRunning: boolean; isDecided: boolean } | undefined>;
  /** Returns the runs, newest first. */
  readHistory(): Promise<{ atMs: number; state: string }[]>;
  close(): Promise<unknown>;
}

/** `clock` is the replica's real-time clock, which stops while the replica is frozen. */
export type OpenScheduler<S> = (locks: LockClient, clock: PausableClock) => Promise<S>;

/**
 * A simulated replica. `freeze` stops its timers, which looks like a crash to the other replicas.
 */
export type Replica<S> = S & { freeze(): void };

export class Scene<S extends Scheduler = Scheduler> {
  /** The scheduled minute of every attempt that has started. */
  readonly begun: number[] = [];
  /** A replica that doesn't define the schedule, and is only used to inspect and control it. */
  operator!: S;
  readonly #clock = new ManualClock();
  readonly #backend = openTestBackend({ clock: this.#clock });
  readonly #open: OpenScheduler<S>;
  readonly #replicas: Replica<S>[] = [];

  private constructor(open: OpenScheduler<S>) {
    this.#open = open;
  }

  static async open<S extends Scheduler>(
    open: OpenScheduler<S>,
    { onTestFinished }: TestContext,
  ): Promise<Scene<S>> {
    const scene = new Scene(open);
    scene.#clock.setWall(BEGIN_MS);
    onTestFinished(async () => {
      await Promise.all(scene.#replicas.map((replica) => replica.close()));
      await scene.#backend.close();
    });
    scene.operator = await scene.connect();
    return scene;
  }

  async connect(): Promise<Replica<S>> {
    const [manual, real] = [new PausableClock(this.#clock), new PausableClock(realClock)];
    const holder = `replica-${this.#replicas.length}`;
    const locks = await connect(this.#backend, { clock: manual, holder, log: () => {} });
    const scheduler = await this.#open(locks, real);
    let closing: Promise<unknown> | undefined;
    const replica = {
      ...scheduler,
      freeze() {
        for (const clock of [manual, real]) clock.pause();
      },
      close() {
        for (const clock of [manual, real]) clock.resume();
        closing ??= scheduler.close().then(() => locks.close());
        return closing;
      },
    };
    this.#replicas.push(replica);
    return replica;
  }

  /** Starts a replica that defines the schedule, and waits until its cron pattern takes effect. */
  async start({
    cron = EACH_MINUTE,
    callback,
    ...options
  }: DatabaseScheduleOptions & { cron?: string; callback?: RunCallback } = {}): Promise<
    Replica<S>
  > {
    const replica = await this.connect();
    const noteAndRun: RunCallback = (run) => {
      this.begun.push(toMinute(run.scheduledAt.getTime()));
      return callback?.(run);
    };
    replica.define(cron, noteAndRun, options);
    await this.expectStatus({ cron });
    return replica;
  }

  /**
   * Advances the clock in small steps, so that the replicas can renew their sessions along the way.
   */
  async pass(ms: number): Promise<void> {
    for (let passed = 0; passed < ms; passed += STEP_MS) {
      await nextTurn();
      this.#clock.advance(STEP_MS);
    }
    await nextTurn();
  }

  passUntil(minute: number): Promise<void> {
    return this.pass(BEGIN_MS + minute * 60_000 - this.#clock.wall());
  }

  /** Advances the clock to each minute in turn, and waits until the replicas have handled it. */
  async reach(...minutes: number[]): Promise<void> {
    for (const minute of minutes) {
      await this.passUntil(minute);
      await this.expectStatus({ isDecided: true });
    }
  }

  expectStatus(status: object): Promise<void> {
    return this.expect(() => this.operator.readStatus(this.#clock.wall()), status);
  }

  expectBegun(...minutes: number[]): Promise<void> {
    return this.expect(() => this.begun, minutes);
  }

  /**
   * Waits until the history matches `lines`, which look like `2 completed` and are listed oldest
   * first. Consecutive skipped runs appear as one line with the first run's minute.
   */
  expectHistory(...lines: string[]): Promise<void> {
    const read = async () =>
      (await this.operator.readHistory())
        .map(({ atMs, state }) => `${toMinute(atMs)} ${state}`)
        .reverse();
    return this.expect(read, lines);
  }

  /**
   * Advances the manual clock by two seconds, and then waits in real time until `read` returns the
   * expected value.
   */
  async expect(read: () => unknown, expected: object): Promise<void> {
    await this.pass(2_000);
    await vi.waitFor(async () => expect(await read()).toMatchObject(expected), {
      timeout: 40_000,
      interval: 100,
    });
  }
}

function toMinute(atMs: number): number {
  return (atMs - BEGIN_MS) / 60_000;
}
