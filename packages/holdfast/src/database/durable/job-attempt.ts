/** One attempt of a job. Each of its writes shows the grant, and compares the attempt's id and the count of commits. */

import { type LinkedAbort, linkAbort } from '../../base/abort.ts';
import type { Grant } from '../../client/grant.ts';
import { abortError, HoldfastError, invalidArgument } from '../../model/errors.ts';
import { Call } from '../call.ts';
import type { Texts } from '../dialect.ts';
import type { JobRun } from './calls.ts';
import { runEffect } from './effect.ts';
import type { JobRow } from './job-row.ts';
import type { Request, Rows } from './rows.ts';
import { parseRow, rowKey } from './table.ts';
import { decodeValue, encodeValue } from './values.ts';

const BEATS_PER_TTL = 3;

interface Holder {
  readonly id: string;
  readonly grant: Grant;
  readonly request: Request & { readonly ttlMs: number };
}

export class JobAttempt<Tx> {
  readonly #rows: Rows<Tx>;
  readonly #holder: Holder;
  readonly #key: string;
  readonly #stop: LinkedAbort;
  #row: JobRow;
  #isCommitting = false;
  #cancelBeat = (): void => {};

  constructor(rows: Rows<Tx>, holder: Holder, row: JobRow) {
    this.#rows = rows;
    this.#holder = holder;
    this.#key = rowKey(row.name);
    this.#stop = linkAbort(holder.request.signal);
    this.#row = row;
  }

  /** Returns the result as it is stored. */
  async run(work: (job: JobRun<Tx, never>) => unknown): Promise<string> {
    try {
      this.#ensureRunning();
      this.#beatLater();
      const result = await work(this.#createHandle());
      // The work may have returned early because of its signal.
      this.#ensureRunning();
      return encodeValue(result, `the result of "${this.#holder.id}"`);
    } finally {
      this.#cancelBeat();
      this.#stop.unlink();
      this.#stop.controller.abort(
        new HoldfastError('closed', 'the attempt has ended: await each of its calls'),
      );
    }
  }

  isCurrent(stored: JobRow | undefined): stored is JobRow {
    return (
      stored !== undefined && stored.run === this.#row.run && stored.commits >= this.#row.commits
    );
  }

  /** Releases the lock, because hung work must not keep it from the next attempt. */
  giveWay(): never {
    const text = `the job "${this.#holder.id}" was cancelled or restarted, or the database has lost its last commits`;
    const error = new HoldfastError('cancelled', text);
    this.#stop.controller.abort(error);
    this.#holder.grant.release().catch(() => {});
    throw error;
  }

  #createHandle(): JobRun<Tx, never> {
    const { id, request } = this.#holder;
    const { signal } = this.#stop;
    const readCheckpoint = () => decodeValue<undefined>(this.#row.checkpoint);
    const ensureCurrent = async (texts: Texts): Promise<void> => {
      if (!this.isCurrent(parseRow(await texts.read(this.#key)))) this.giveWay();
    };
    const job = { name: this.#row.name, ttlMs: request.ttlMs, signal, ensureCurrent };
    return {
      id,
      signal,
      attempt: this.#row.attempt,
      get checkpoint() {
        return readCheckpoint();
      },
      commit: (checkpoint, work) => {
        const call = new Call(this.#rows.database);
        return call.run(() => this.#commit(call, checkpoint, work));
      },
      effect: async (name, options) => {
        this.#rows.checkId(name);
        return await runEffect(this.#rows, { id: `${id}/${name}`, job }, options);
      },
    };
  }

  async #commit(call: Call, value: unknown, given?: (tx: Tx) => unknown): Promise<void> {
    const { id, request } = this.#holder;
    this.#ensureRunning();
    if (given !== undefined && typeof given !== 'function')
      throw invalidArgument('expected commit(checkpoint, work)');
    const checkpoint = encodeValue(value, `the checkpoint of "${id}"`);
    const nowMs = this.#rows.clock.wall();
    const next: JobRow = {
      ...this.#row,
      ...(checkpoint !== this.#row.checkpoint && { checkpoint, hasProgress: true, failures: 0 }),
      commits: this.#row.commits + 1,
      updatedAtMs: nowMs,
      aliveUntilMs: nowMs + request.ttlMs,
    };
    this.#isCommitting = true;
    try {
      await this.#rows.transact(
        id,
        { ...request, call, signal: this.#stop.signal },
        async ({ texts, work }) => {
          // Writing before comparing saves a round trip. A refusal rolls the write back.
          const stored = parseRow<JobRow>(await texts.swap(this.#key, JSON.stringify(next)));
          if (!this.isCurrent(stored)) this.giveWay();
          if (given && stored.commits < next.commits) await work(given);
        },
      );
      this.#row = next;
    } catch (error) {
      // If the work caught this error, its next commit could take this one for its own.
      if (HoldfastError.is(error) && error.outcome === 'unknown')
        this.#stop.controller.abort(error);
      throw error;
    } finally {
      this.#isCommitting = false;
    }
  }

  #ensureRunning(): void {
    if (this.#stop.signal.aborted) throw abortError(this.#stop.signal, 'rejected');
    if (this.#isCommitting)
      throw invalidArgument(
        `a commit of "${this.#holder.id}" is still running: await each job.commit`,
      );
  }

  /** Between checkpoints, a heartbeat shows that the worker is alive, and notices `cancel` and `restart`. */
  #beatLater(): void {
    const { id, request } = this.#holder;
    const { clock } = this.#rows;
    const { signal } = this.#stop;
    const everyMs = request.ttlMs / BEATS_PER_TTL;
    const beat = async (): Promise<void> => {
      if (clock.wall() - this.#row.updatedAtMs < everyMs / 2) return;
      await this.#rows.transact(id, { ...request, signal }, async ({ texts }) => {
        const stored = parseRow<JobRow>(await texts.lock(this.#key));
        if (!this.isCurrent(stored)) this.giveWay();
        await texts.save(
          this.#key,
          JSON.stringify({ ...stored, aliveUntilMs: clock.wall() + request.ttlMs }),
        );
      });
    };
    const repeat = () => this.#beatLater();
    if (!signal.aborted)
      this.#cancelBeat = clock.wakeAt(
        clock.now() + everyMs,
        () => void beat().then(repeat, repeat),
        true,
      );
  }
}
