/**
 * Manages the workers on the shared directory. Each of their writes goes to a guarded register and,
 * as the control, to an unguarded one. Also records every write that the store acknowledged.
 */

import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { NO_MARK } from '../../../../packages/holdfast/src/guard/fence.ts';
import { SOURCE_FLAGS } from '../../../../scripts/source.mjs';
import type { FromWorker, ToWorker } from './messages.ts';

export interface Acknowledged {
  readonly key: string;
  readonly revision: number;
}

export class WorkerPool {
  readonly acknowledged: Acknowledged[] = [];
  readonly errors: string[] = [];
  unknown = 0;
  grants = 0;
  accepted = 0;
  refused = 0;
  openWrites = 0;
  /** How many writes were accepted even though a higher token had been seen. */
  twoHolders = 0;
  /**
   * How many grants had a token that wasn't higher than one reported before the lock was requested.
   */
  nonIncreasingTokens = 0;
  /** Called with a lock holder's process ID, between its read and its write. */
  onHolder: ((pid: number) => void) | undefined;
  readonly #directory: string;
  readonly #ttlMs: number;
  readonly #workers = new Map<string, ChildProcess>();
  readonly #reported: { readonly token: number; readonly atMs: number }[] = [];
  #mark = NO_MARK;
  /** The highest token seen. We track it here so that the check doesn't rely on the guard. */
  #greatest = 0;
  #guarded = 0;
  #open = 0;
  #started = 0;
  #onOutcome: ((startedAtMs: number) => void) | undefined;

  constructor(directory: string, ttlMs: number) {
    this.#directory = directory;
    this.#ttlMs = ttlMs;
  }

  get lost(): { readonly guarded: number; readonly open: number } {
    return { guarded: this.accepted - this.#guarded, open: this.openWrites - this.#open };
  }

  async start(): Promise<void> {
    const name = `p${this.#started++}`;
    const worker = fork(
      new URL('./worker.ts', import.meta.url).pathname,
      [this.#directory, name, String(this.#ttlMs)],
      { execArgv: SOURCE_FLAGS },
    );
    this.#workers.set(name, worker);
    worker.on('exit', () => this.#workers.delete(name));
    worker.on('error', () => {});
    const running = new Promise<void>((resolve, reject) => {
      worker.on('message', (message: FromWorker) => {
        if (message.type === 'running') resolve();
        else this.#onMessage(worker, message);
      });
      worker.once('exit', () => reject(new Error(`${name} exited before it was ready`)));
    });
    await running;
  }

  /** Lets every process finish its current operation and exit. */
  async finish(): Promise<void> {
    const ends = [...this.#workers.values()].map(async (worker) => {
      const ended = once(worker, 'exit');
      worker.kill('SIGCONT');
      send(worker, { type: 'stop' });
      await ended;
    });
    await Promise.all(ends);
  }

  killAll(): void {
    for (const worker of this.#workers.values()) worker.kill('SIGKILL');
  }

  /**
   * Waits for the store to acknowledge a write that began after `sinceMs`, and returns when that
   * happened.
   */
  acknowledgedSince(sinceMs: number): Promise<number> {
    return new Promise((resolve) => {
      this.#onOutcome = (startedAtMs) => {
        if (startedAtMs >= sinceMs) resolve(nowMs());
      };
    });
  }

  #onMessage(worker: ChildProcess, message: FromWorker): void {
    switch (message.type) {
      case 'read':
        this.#read(worker, Number(message.token), message.askedAtMs);
        return;
      case 'write':
        this.#write(Number(message.token), message.guarded, message.open);
        send(worker, { type: 'written' });
        return;
      case 'outcome':
        if (message.revision === undefined) this.unknown++;
        else {
          this.acknowledged.push({ key: message.key, revision: message.revision });
          this.#onOutcome?.(message.startedAtMs);
        }
        return;
      case 'error':
        this.errors.push(message.message);
        return;
      default:
    }
  }

  /**
   * A holder's first read advances the high-water mark. After that, writes from earlier holders are
   * stale.
   */
  #read(worker: ChildProcess, token: number, askedAtMs: number): void {
    this.grants++;
    const earlier = this.#reported.filter(({ atMs }) => atMs < askedAtMs).at(-1);
    if (earlier && token <= earlier.token) this.nonIncreasingTokens++;
    this.#greatest = Math.max(token, this.#greatest);
    this.#reported.push({ token: this.#greatest, atMs: nowMs() });
    this.#mark = Math.max(this.#mark, token);
    if (worker.pid) this.onHolder?.(worker.pid);
    send(worker, { type: 'values', guarded: this.#guarded, open: this.#open });
  }

  #write(token: number, guarded: number, open: number): void {
    this.#open = open;
    this.openWrites++;
    if (token < this.#mark) {
      this.refused++;
      return;
    }
    if (token < this.#greatest) this.twoHolders++;
    this.#mark = token;
    this.#guarded = guarded;
    this.accepted++;
  }
}

export function nowMs(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}

function send(worker: ChildProcess, message: ToWorker): void {
  if (worker.connected) worker.send(message, () => {});
}
