/** Saves the percentage from `job.updateProgress` in the background. It's only for display, so a write that fails is just tried again. */
import { invalidArgument } from '../../model/errors.ts';
import type { JobChange } from '../job-rows.ts';
import { Loop } from '../loop.ts';
import type { JobRow } from '../store/schema.ts';
import { update } from '../store/statements.ts';
import type { Tables } from '../store/tables.ts';

/** A job that finishes or commits within this time saves its progress in that write instead. */
const FIRST_WRITE_AFTER_MS = 50;
const WRITE_EVERY_MS = 500;

export class ProgressReporter {
  readonly #tables: Tables;
  readonly #row: Pick<JobRow, 'key' | 'attempt_id'>;
  readonly #signal: AbortSignal;
  readonly #loop: Loop;
  #percent: number | undefined;
  #savedPercent: number | undefined;
  #quietUntilMs = -Infinity;

  /** `signal` aborts when the attempt is over. */
  constructor(tables: Tables, row: Pick<JobRow, 'key' | 'attempt_id'>, signal: AbortSignal) {
    this.#tables = tables;
    this.#row = row;
    this.#signal = signal;
    this.#loop = new Loop(tables, "save a job's progress", () => this.#save());
  }

  /** The latest percentage, for the attempt's own writes to include. */
  get change(): JobChange {
    return this.#percent === undefined ? {} : { progress: this.#percent };
  }

  /** Throws `invalid-argument` if `percent` isn't a finite number. */
  report(percent: number): void {
    if (!Number.isFinite(percent)) {
      const given = typeof percent === 'number' ? percent : `a value of type ${typeof percent}`;
      throw invalidArgument(`updateProgress: expected a number from 0 to 100, got ${given}.`);
    }
    const rounded = Math.round(Math.min(Math.max(percent, 0), 100));
    if (rounded === this.#percent) return;
    this.#percent = rounded;
    this.#loop.wake(FIRST_WRITE_AFTER_MS);
  }

  async #save(): Promise<number | undefined> {
    const { clock } = this.#tables.host;
    const progress = this.#percent!;
    if (this.#signal.aborted || progress === this.#savedPercent) return undefined;
    if (clock.now() < this.#quietUntilMs) return this.#quietUntilMs - clock.now();
    const { key, attempt_id } = this.#row;
    const where = { key, state: 'running', attempt_id } as const;
    // With `limit`, the update skips the row if the attempt's own transaction has locked it.
    const write = update('jobs', { where, set: { progress }, limit: 1 });
    const [count] = await this.#tables.run([write], { signal: this.#signal }).catch(() => [0]);
    if (count === 1) this.#savedPercent = progress;
    this.#quietUntilMs = clock.now() + WRITE_EVERY_MS;
    return WRITE_EVERY_MS;
  }
}
