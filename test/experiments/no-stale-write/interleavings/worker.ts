/**
 * Worker processes that can be paused right before they write.
 *
 * They share an embedded store owned by the runner's process. A paused worker stops renewing its
 * lease, so the lease expires.
 */
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { openBackend } from '../../../../packages/holdfast/src/backend/open.ts';
import { connect, type LockClient } from '../../../../packages/holdfast/src/index.ts';
import type { Context } from '../../../../scripts/experiment.ts';

const TTL_MS = 2_000;

/** A task's arguments or results. They're plain values, because they're sent between processes. */
export type Details = Readonly<Record<string, string | number | boolean>>;

/** What a task has access to in the worker process. */
interface TaskContext {
  readonly locks: LockClient;
  readonly name: string;
  /** Blocks the whole process until `Worker.resume` is called. */
  pause(details?: Details): void;
}

export type Task = (context: TaskContext, details: Details) => Promise<Details>;

interface Request {
  readonly id: number;
  readonly task: string;
  readonly details: Details;
}

interface Message {
  readonly id: number;
  readonly type: 'ready' | 'paused' | 'done' | 'failed';
  readonly details: Details;
}

/** A running task, with promises that resolve when it pauses and when it finishes. */
export interface TaskRun {
  readonly paused: Promise<Details>;
  readonly done: Promise<Details>;
}

/** Opens the store that grants the locks, and returns its URL for the workers. */
export async function openSharedBackend(context: Context): Promise<string> {
  const url = `file:${join(context.scratch, 'backend')}`;
  const backend = await openBackend(url);
  context.cleanup(() => backend.close());
  return url;
}

export class Worker {
  readonly name: string;
  readonly #child: ChildProcess;
  readonly #resumeFile: string;
  readonly #runs = new Map<
    number,
    { paused: PromiseWithResolvers<Details>; done: PromiseWithResolvers<Details> }
  >();
  readonly #ready = Promise.withResolvers<void>();
  #lastId = 0;

  private constructor(context: Context, file: string, name: string, backendUrl: string) {
    this.name = name;
    this.#resumeFile = join(context.scratch, `${name}-resumed`);
    this.#ready.promise.catch(() => {});
    const env = {
      ...process.env,
      NAME: name,
      BACKEND_URL: backendUrl,
      RESUME_FILE: this.#resumeFile,
    };
    this.#child = fork(fileURLToPath(file), { env });
    this.#child.on('message', (message: Message) => this.#receive(message));
    this.#child.once('exit', () => this.#rejectAll());
    context.cleanup(() => this.#end());
  }

  /** Starts one process for each name. `file` is the URL of a program that calls `runWorker`. */
  static async startAll<N extends string>(
    context: Context,
    file: string,
    backendUrl: string,
    ...names: readonly N[]
  ): Promise<Readonly<Record<N, Worker>>> {
    const workers = names.map((name) => new Worker(context, file, name, backendUrl));
    await Promise.all(workers.map((worker) => worker.#ready.promise));
    return Object.fromEntries(workers.map((worker) => [worker.name, worker])) as Record<N, Worker>;
  }

  /** Starts a task without waiting for it, so that the caller can act when it pauses. */
  start(task: string, details: Details): TaskRun {
    rmSync(this.#resumeFile, { force: true });
    const id = ++this.#lastId;
    const run = {
      paused: Promise.withResolvers<Details>(),
      done: Promise.withResolvers<Details>(),
    };
    for (const { promise } of [run.paused, run.done]) promise.catch(() => {});
    this.#runs.set(id, run);
    this.#child.send({ id, task, details } satisfies Request);
    return { paused: run.paused.promise, done: run.done.promise };
  }

  /** Runs a task and returns its result. */
  async run(task: string, details: Details): Promise<Details> {
    const run = this.start(task, details);
    // If the task pauses, resume it right away.
    void run.paused.then(
      () => this.resume(),
      () => {},
    );
    return await run.done;
  }

  /** Stops the process (`SIGSTOP`). */
  suspend(): void {
    this.#child.kill('SIGSTOP');
  }

  resume(): void {
    writeFileSync(this.#resumeFile, '');
    this.#child.kill('SIGCONT');
  }

  #receive({ id, type, details }: Message): void {
    const run = this.#runs.get(id);
    if (type === 'ready') this.#ready.resolve();
    else if (type === 'paused') run?.paused.resolve(details);
    else if (type === 'done') run?.done.resolve(details);
    else {
      const error = new Error(`${this.name}: ${details.message}`);
      run?.paused.reject(error);
      run?.done.reject(error);
    }
  }

  #rejectAll(): void {
    const error = new Error(
      `${this.name} has ended with ${this.#child.signalCode ?? this.#child.exitCode}`,
    );
    this.#ready.reject(error);
    for (const { paused, done } of this.#runs.values()) {
      paused.reject(error);
      done.reject(error);
    }
  }

  async #end(): Promise<void> {
    if (this.#child.exitCode !== null || this.#child.signalCode !== null) return;
    const ended = once(this.#child, 'exit');
    this.#child.kill('SIGKILL');
    await ended;
  }
}

/**
 * The main function of a worker process. It runs the tasks that its parent sends until the parent
 * disconnects.
 */
export async function runWorker(tasks: Readonly<Record<string, Task>>): Promise<void> {
  const {
    NAME: name = '',
    BACKEND_URL: backendUrl = '',
    RESUME_FILE: resumeFile = '',
  } = process.env;
  const send = (message: Message): void => void process.send?.(message);
  // Silence the logger, which would warn about long waits.
  const locks = await connect(backendUrl, { ttl: TTL_MS, holder: name, log: () => {} });
  const parent = process.ppid;
  process.on('message', (request: Request) => {
    const { id, task, details } = request;
    const pause = (shown: Details = {}): void => {
      send({ id, type: 'paused', details: shown });
      const clock = new Int32Array(new SharedArrayBuffer(4));
      while (!existsSync(resumeFile)) {
        // Exit if the parent has died, because nothing else can resume this process.
        if (process.ppid !== parent) process.exit();
        Atomics.wait(clock, 0, 0, 5);
      }
    };
    Promise.resolve({ locks, name, pause })
      .then((context) => tasks[task]!(context, details))
      .then(
        (reply) => send({ id, type: 'done', details: reply }),
        (error: Error) => send({ id, type: 'failed', details: { message: String(error.stack) } }),
      );
  });
  process.once('disconnect', () => process.exit());
  send({ id: 0, type: 'ready', details: {} });
}
