/** Manages the workers for `prove transaction-locks`, and records their jobs. */
import type { ChildProcess } from 'node:child_process';
import { eventually } from '#support/waiting.ts';
import { bundled } from '../../../../scripts/bundled.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { startChild } from '../../support/child.ts';
import type { Command, Event, Job, Result } from './messages.ts';

export const ROUTES = ['direct', 'PgBouncer'] as const;
export type Route = (typeof ROUTES)[number];

const PATIENCE_MS = 30_000;
const KILLED: Result = { outcome: 'unknown', code: 'killed', message: 'the process was killed' };

export interface Worker {
  readonly route: Route;
  child: ChildProcess;
}

export interface Run {
  readonly id: number;
  readonly job: Job;
  readonly worker: Worker;
  /** Set once the job has made its first read and is waiting for permission to continue. */
  gate?: { readonly isTransactionLock: boolean };
  result?: Result;
}

export class Fleet {
  /** Every job that was started, in order. A run's ID is its index. */
  readonly runs: Run[] = [];
  readonly #context: Context;
  readonly #urls: Readonly<Record<Route, readonly [backend: string, data: string]>>;
  readonly #listeners = new Map<Run, () => void>();
  /** The processes that we haven't killed, so they should still be alive. */
  readonly #children = new Set<ChildProcess>();

  constructor(context: Context, urls: Readonly<Record<Route, readonly [string, string]>>) {
    this.#context = context;
    this.#urls = urls;
  }

  async add(route: Route): Promise<Worker> {
    return { route, child: await this.#fork(route) };
  }

  start(worker: Worker, job: Job, onEnd: () => void = () => {}): Run {
    const run: Run = { id: this.runs.length, job, worker };
    this.runs.push(run);
    this.#listeners.set(run, onEnd);
    if (this.#children.has(worker.child)) send(worker, { type: 'start', id: run.id, job });
    else this.#end(run, KILLED);
    return run;
  }

  /** Starts a job, and waits until it fails or stops at its gate, right after its first read. */
  async startUntilGate(worker: Worker, job: Omit<Job, 'delay'>): Promise<Run> {
    const run = this.start(worker, { ...job, delay: 'gate' });
    await this.until(() => Boolean(run.gate ?? run.result), `a holder of ${job.names}`);
    return run;
  }

  /** Lets a job continue past its gate, and waits for its result. */
  async finish(run: Run): Promise<Result> {
    await this.until(() => Boolean(run.gate ?? run.result), `the gate of job ${run.id}`);
    if (!run.result) send(run.worker, { type: 'proceed', id: run.id });
    await this.until(() => run.result !== undefined, `the end of job ${run.id}`);
    return run.result!;
  }

  /** Kills a worker's process, and starts a replacement. */
  async replace(worker: Worker): Promise<void> {
    const { child } = worker;
    this.#children.delete(child);
    child.removeAllListeners('exit').removeAllListeners('message').kill('SIGKILL');
    for (const run of this.#listeners.keys()) if (run.worker === worker) this.#end(run, KILLED);
    await this.until(() => child.signalCode === 'SIGKILL', 'the end of a killed process');
    worker.child = await this.#fork(worker.route);
  }

  async until(condition: () => boolean | Promise<boolean>, what: string): Promise<void> {
    const check = () => {
      if ([...this.#children].every(({ connected }) => connected)) return condition();
      throw new Error('a process has ended by itself');
    };
    await eventually(check, what, PATIENCE_MS).catch((error) => {
      for (const { id, job, worker } of this.#listeners.keys())
        this.#context.log(`job ${id} has not ended: ${worker.route}, ${JSON.stringify(job)}`);
      throw error;
    });
  }

  async #fork(route: Route): Promise<ChildProcess> {
    const program = new URL(
      `file://${bundled('test/experiments/one-holder/transaction-locks/worker.ts')}`,
    );
    const [child] = await startChild(this.#context, program, this.#urls[route]);
    this.#children.add(child);
    return child.on('message', (event: Event) => {
      const run = this.runs[event.id]!;
      if (event.type === 'gate') run.gate = event;
      else this.#end(run, event.result);
    });
  }

  #end(run: Run, result: Result): void {
    run.result = result;
    this.#listeners.get(run)!();
    this.#listeners.delete(run);
  }
}

function send({ child }: Worker, command: Command): void {
  child.send(command);
}
