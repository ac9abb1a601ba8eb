/**
 * Manages the workers for `postgres-faults` and `etcd-faults`, and the register that they write to.
 * The register tracks the highest token it has seen in a read or a write. As the control, an
 * unguarded register gets the same writes and accepts them all.
 */

import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import { SOURCE_FLAGS } from '../../../../scripts/source.mjs';
import type { FromWorker, ToWorker } from './messages.ts';

export interface Tally {
  /** How many writes the guarded register accepted, and how many it rejected as stale. */
  accepted: number;
  refused: number;
  /** How many writes were accepted even though a higher token had been seen. This must stay 0. */
  staleAccepted: number;
  /** How many grants reused an earlier grant's token. This must stay 0. */
  repeatedTokens: number;
  openWrites: number;
  pauses: number;
  readonly acknowledged: string[];
  unknown: number;
  readonly errors: string[];
}

export class WorkerPool {
  readonly tally: Tally = {
    accepted: 0,
    refused: 0,
    staleAccepted: 0,
    repeatedTokens: 0,
    openWrites: 0,
    pauses: 0,
    unknown: 0,
    acknowledged: [],
    errors: [],
  };
  readonly #workers: ChildProcess[] = [];
  readonly #tokens = new Set<number>();
  #guarded = 0;
  #open = 0;
  #mark = 0;
  /** The highest token seen, tracked independently of the register's own mark. */
  #highestToken = 0;
  /**
   * If this is positive, the next holder that reads is paused for this long before it gets the
   * values.
   */
  #pauseNextMs = 0;

  /** Updates lost by the guarded register and by the unguarded one. */
  get lost(): { readonly guarded: number; readonly open: number } {
    const { accepted, openWrites } = this.tally;
    return { guarded: accepted - this.#guarded, open: openWrites - this.#open };
  }

  async start(label: string, count: number): Promise<void> {
    const path = new URL('./worker.ts', import.meta.url).pathname;
    const execArgv = SOURCE_FLAGS;
    const ready: Promise<unknown>[] = [];
    for (let i = 0; i < count; i++) {
      const worker = fork(path, [`${label}-${i}`], { execArgv });
      this.#workers.push(worker);
      ready.push(once(worker, 'message'));
      worker.on('message', (message: FromWorker) => this.#onMessage(worker, message));
    }
    await Promise.all(ready);
  }

  /** Connects every worker to the backend at `url`, and resolves when they're all running. */
  async phase(url: string, ttlMs: number): Promise<void> {
    const running = this.#workers.map((worker) => nextMessage(worker, 'running'));
    for (const worker of this.#workers) send(worker, { type: 'phase', url, ttlMs });
    await Promise.all(running);
  }

  async stop(): Promise<void> {
    const stopped = this.#workers.map((worker) => nextMessage(worker, 'stopped'));
    for (const worker of this.#workers) send(worker, { type: 'stop' });
    await Promise.all(stopped);
  }

  /** Pauses the next holder for `ms`, at the point where it reads the stored values. */
  pauseHolder(ms: number): void {
    this.#pauseNextMs = ms;
  }

  end(): void {
    for (const worker of this.#workers) {
      worker.kill('SIGCONT');
      worker.kill('SIGKILL');
    }
  }

  #onMessage(worker: ChildProcess, message: FromWorker): void {
    switch (message.type) {
      case 'read':
        this.#read(worker, Number(message.token));
        return;
      case 'write':
        this.#write(worker, message);
        return;
      case 'outcome':
        if (message.acknowledged) this.tally.acknowledged.push(message.key);
        else this.tally.unknown++;
        return;
      case 'error':
        this.tally.errors.push(message.message);
        return;
      default:
    }
  }

  #read(worker: ChildProcess, token: number): void {
    if (this.#tokens.has(token)) this.tally.repeatedTokens++;
    this.#tokens.add(token);
    if (token > this.#mark) this.#mark = token;
    if (token > this.#highestToken) this.#highestToken = token;
    if (this.#pauseNextMs > 0) {
      const ms = this.#pauseNextMs;
      this.#pauseNextMs = 0;
      this.tally.pauses++;
      worker.kill('SIGSTOP');
      void pause(ms).then(() => worker.kill('SIGCONT'));
    }
    send(worker, { type: 'values', guarded: this.#guarded, open: this.#open });
  }

  #write(worker: ChildProcess, message: Extract<FromWorker, { type: 'write' }>): void {
    const token = Number(message.token);
    const accepted = token >= this.#mark;
    if (accepted) {
      this.#mark = token;
      this.#guarded = message.guarded;
      this.tally.accepted++;
      if (token < this.#highestToken) this.tally.staleAccepted++;
    } else this.tally.refused++;
    this.#open = message.open;
    this.tally.openWrites++;
    send(worker, { type: 'written', accepted });
  }
}

function send(worker: ChildProcess, message: ToWorker): void {
  if (worker.connected) worker.send(message);
}

function nextMessage(worker: ChildProcess, type: FromWorker['type']): Promise<void> {
  return new Promise((resolve) => {
    const onMessage = (message: FromWorker): void => {
      if (message.type !== type) return;
      worker.removeListener('message', onMessage);
      resolve();
    };
    worker.on('message', onMessage);
    worker.once('exit', () => resolve());
  });
}
