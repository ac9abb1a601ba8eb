/**
 * Commits each tick once. The table of the adapter has a row for each committed tick. Its key begins with the moment of
 * the tick, so the oldest rows come first. Its text is the time of the commit, which is much later after a backfill.
 */

import { createHash } from 'node:crypto';
import { sleep } from '../../base/clock.ts';
import type { Tick } from '../../client/schedule/tick.ts';
import { HoldfastError, withOutcome } from '../../model/errors.ts';
import { isTestAuthority } from '../../test-authority.ts';
import type { GuardedDatabase } from './guarded-database.ts';
import { PAGE_ROWS } from './marks.ts';
import type { AdapterTransaction } from './transaction.ts';

const PREFIX = 'tick';
const PAUSE_MS_MAX = 1_000;
/** The work itself may be what ends its transaction each time. */
const RUNS_MAX = 5;
const EXPIRE_EVERY_MS = 60_000;
const TEMPORARY: readonly string[] = ['unavailable', 'conflict', 'deadline-exceeded'];

export class Ticks<Tx> {
  readonly #database: GuardedDatabase<Tx>;
  readonly #keepMs: number;
  #expireAtMs = -Infinity;

  constructor(database: GuardedDatabase<Tx>, keepMs: number) {
    this.#database = database;
    this.#keepMs = keepMs;
  }

  /** Waits for the database until the signal of the tick aborts. An error of the work itself is left to the schedule. */
  async commitOnce(tick: Tick, work: (tx: Tx) => unknown): Promise<unknown> {
    const { verifier } = this.#database;
    const { signal } = tick;
    const grants = await verifier.verify(tick, { mustKnowLock: true });
    const { resource, authority } = grants[0];
    // A tick that a test has run at a fake date must still run for the application, and in the next test.
    const scope = isTestAuthority(authority) ? authority : '';
    const hash = createHash('sha256')
      .update(scope + resource)
      .digest('hex');
    const key = keyAt(tick.scheduledAt.getTime()) + hash.slice(0, 40);
    let runs = 0;
    let result: unknown;
    let last: AdapterTransaction<Tx> | undefined;
    let mayHaveCommitted = false;
    const claimAndWork = async (open: AdapterTransaction<Tx>): Promise<void> => {
      if (!(await open.prepare((tx) => this.#claim(tx, key)))) return;
      mayHaveCommitted = false;
      last = open;
      runs++;
      result = await open.work(work);
    };
    for (let pauseMs = 25; ; pauseMs = Math.min(2 * pauseMs, PAUSE_MS_MAX)) {
      try {
        await this.#database.enter(grants, { signal }, claimAndWork);
        this.#expireIfDue();
        return result;
      } catch (error) {
        if (!HoldfastError.is(error) || error === last?.workError) throw error;
        mayHaveCommitted ||= error.outcome === 'unknown';
        const canRetry = TEMPORARY.includes(error.code) && !signal.aborted && runs < RUNS_MAX;
        if (!canRetry) throw mayHaveCommitted ? withOutcome(error, 'unknown') : error;
      }
      // The next transaction reports an abort.
      await sleep(verifier.clock, pauseMs, signal).catch(() => {});
    }
  }

  /** Returns false if the tick has committed before. */
  async #claim(tx: Tx, key: string): Promise<boolean> {
    const { adapter, verifier } = this.#database;
    if (await adapter.lockMark(tx, key)) return false;
    await adapter.saveMark(tx, key, `${verifier.clock.wall()}`);
    return true;
  }

  #expireIfDue(): void {
    const { clock } = this.#database.verifier;
    if (clock.now() < this.#expireAtMs) return;
    this.#expireAtMs = clock.now() + Math.min(EXPIRE_EVERY_MS, this.#keepMs);
    const beforeMs = Math.max(0, Math.floor(clock.wall() - this.#keepMs));
    this.#database.inBackground('ticks', async () => {
      for (let after: string | undefined = PREFIX; after; ) {
        after = await this.#database.sweepStep<string | undefined>((tx) =>
          this.#expirePage(tx, after!, beforeMs),
        );
      }
    });
  }

  /** Returns the last key if another page may follow. */
  async #expirePage(tx: Tx, after: string, beforeMs: number): Promise<string | undefined> {
    const { adapter } = this.#database;
    const rows = await adapter.listMarks!(tx, after, PAGE_ROWS);
    const old = rows.filter(({ key }) => key.startsWith(PREFIX) && key < keyAt(beforeMs));
    for (const { key } of old) {
      if (Number((await adapter.lockMark(tx, key)) ?? 0) < beforeMs)
        await adapter.deleteMark!(tx, key);
    }
    return old[PAGE_ROWS - 1]?.key;
  }
}

function keyAt(ms: number): string {
  return PREFIX + `${ms}`.padStart(16, '0');
}
