/**
 * Runs the workers for `prove chaos` and `prove soak`, injects faults, and collects their reports.
 */
import { type ChildProcess, fork } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';
import { isStopped, stopProcess } from '#support/servers/daemon.ts';
import { eventually } from '#support/waiting.ts';
import { type Random, seededRandom } from '../../../../packages/holdfast/src/base/random.ts';
import { bundled } from '../../../../scripts/bundled.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import type { Faults } from '../../support/backends.ts';
import { type Activity, type Command, type Event, type Settings, TTL_MS } from './messages.ts';

const PROCESSES = 3;
const RECOVERY_MS_MAX = 30_000;
/**
 * How many transfers to wait for during a pause, so that some touch the paused process's accounts.
 */
const TRANSFERS_IN_PAUSE = 10;
const LOG_LINES_SHOWN = 12;

export interface FleetOptions {
  /** The path of the program that each worker runs. */
  readonly program: string;
  /**
   * Adds a long-lived process that gets paused like the others, but is never killed or replaced. It
   * runs with `--expose-gc`.
   */
  readonly hasVeteran?: boolean;
  readonly onEvent?: (event: Event) => void;
}

export class Fleet {
  /** The IDs of the transfers that workers have confirmed. */
  readonly transfers: string[] = [];
  runs = 0;
  refusals = 0;
  readonly #context: Context;
  readonly #settings: Settings;
  readonly #options: FleetOptions;
  readonly #random: Random;
  /** The running workers, oldest first, each with the time of its last transfer. */
  readonly #workers = new Map<ChildProcess, number>();
  readonly #veteran: ChildProcess | undefined;
  readonly #log: string[] = [];

  static async start(
    context: Context,
    settings: Omit<Settings, 'namespace' | 'releaseInBackground'>,
    options: FleetOptions = { program: 'test/experiments/one-holder/chaos/worker.ts' },
  ): Promise<Fleet> {
    const own = {
      namespace: `chaos-${randomUUID()}/`,
      releaseInBackground: Boolean(context.options.background),
    };
    const fleet = new Fleet(context, { ...settings, ...own }, options);
    fleet.#replenish();
    await fleet.waitForProgress('at the start');
    return fleet;
  }

  private constructor(context: Context, settings: Settings, options: FleetOptions) {
    this.#context = context;
    this.#settings = settings;
    this.#options = options;
    this.#random = seededRandom(context.seed);
    this.#veteran = options.hasVeteran ? this.#launch(['--expose-gc']) : undefined;
  }

  /** The faults that we can inject into the workers, by name. */
  get faults(): Faults {
    return {
      'pause in a transfer': () => this.pauseIn('transfer'),
      'pause in a run': () => this.pauseIn('run'),
      'pause at any moment': () => this.#pauseOne(),
      kill: () => this.#killOne(),
      'kill of all processes': () => this.#killAll(),
      'rolling deployment': () => this.#deploy(),
    };
  }

  /** Waits for a scheduled run and for a transfer from every worker. Returns how long that took. */
  async waitForProgress(when: string): Promise<number> {
    const sinceMs = performance.now();
    const { runs } = this;
    await this.#until(() => Math.min(...this.#workers.values()) > sinceMs, `transfers ${when}`);
    await this.#until(() => this.runs > runs, `a run ${when}`);
    return Math.ceil(performance.now() - sinceMs);
  }

  /** Pauses a process just before it writes, until the others have moved on without it. */
  async pauseIn(work: Activity): Promise<void> {
    // Ask every worker, because we can't tell which one will get the next scheduled run.
    const asked = work === 'run' ? this.#all : [this.#random.pick(this.#all)];
    for (const worker of asked) worker.send({ pauseIn: work } satisfies Command);
    await this.#until(() => asked.some(({ pid }) => isStopped(pid!)), `a pause in a ${work}`);
    for (const worker of asked) worker.send({} satisfies Command);
    await pause(TTL_MS);
    const {
      runs,
      transfers: { length },
    } = this;
    await this.#until(
      () => this.transfers.length > length + TRANSFERS_IN_PAUSE,
      'transfers during a pause',
    );
    await this.#until(() => this.runs > runs, 'a run during a pause');
    for (const worker of asked) worker.kill('SIGCONT');
  }

  async #pauseOne(): Promise<void> {
    const worker = this.#random.pick(this.#all);
    await stopProcess(worker.pid!);
    await pause(this.#random.next() * 2 * TTL_MS);
    worker.kill('SIGCONT');
  }

  async #killOne(): Promise<void> {
    await this.#end(this.#random.pick(this.#mortals), 'SIGKILL');
    this.#replenish();
  }

  /**
   * Kills and replaces the workers all at once. On the directory backend, this restarts the backend
   * too.
   */
  async #killAll(): Promise<void> {
    await Promise.all(this.#mortals.map((worker) => this.#end(worker, 'SIGKILL')));
    this.#replenish();
  }

  /** Replaces the workers one at a time, letting each shut down gracefully. */
  async #deploy(): Promise<void> {
    for (const worker of this.#mortals) {
      await this.#end(worker, 'SIGTERM');
      this.#replenish();
      await this.waitForProgress('during a deployment');
    }
  }

  async stop(): Promise<void> {
    await Promise.all(this.#all.map((worker) => this.#end(worker, 'SIGTERM')));
  }

  get #all(): ChildProcess[] {
    return [...this.#workers.keys()];
  }

  get #mortals(): ChildProcess[] {
    return this.#all.filter((worker) => worker !== this.#veteran);
  }

  #replenish(): void {
    while (this.#mortals.length < PROCESSES) this.#launch([]);
  }

  #launch(execArgv: string[]): ChildProcess {
    // Pass the settings in the environment rather than as an argument, because the URL may contain
    // a password.
    const env = { ...process.env, CHAOS_SETTINGS: JSON.stringify(this.#settings) };
    const worker = fork(bundled(this.#options.program), { env, execArgv });
    this.#context.cleanup(() => worker.kill('SIGKILL'));
    this.#workers.set(worker, 0);
    return worker.on('message', (event: Event) => this.#record(worker, event));
  }

  #record(worker: ChildProcess, event: Event): void {
    if (event.type === 'transfer') {
      this.transfers.push(event.id);
      if (this.#workers.has(worker)) this.#workers.set(worker, performance.now());
    } else if (event.type === 'log') this.#log.push(`${worker.pid}: ${event.message}`);
    else if (event.type === 'run') this.runs++;
    else if (event.type === 'refused') this.refusals++;
    this.#options.onEvent?.(event);
  }

  async #end(worker: ChildProcess, signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    this.#workers.delete(worker);
    worker.kill(signal);
    await this.#until(() => hasEnded(worker), `a process to end after ${signal}`);
    if (worker.exitCode) throw new Error(`a process has failed with ${worker.exitCode}`);
  }

  async #until(condition: () => boolean, what: string): Promise<void> {
    const check = (): boolean => {
      if (this.#all.some(hasEnded)) throw new Error('a process has ended by itself');
      return condition();
    };
    await eventually(check, what, RECOVERY_MS_MAX).catch((error) => {
      this.#context.log(this.#log.slice(-LOG_LINES_SHOWN).join('\n'));
      throw error;
    });
  }
}

function hasEnded({ exitCode, signalCode }: ChildProcess): boolean {
  return exitCode !== null || signalCode !== null;
}
