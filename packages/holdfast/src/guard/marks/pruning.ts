/**
 * Decides when a guard prunes unused high-water marks. The highest pruned token is kept as the
 * *floor*, which is used in place of any missing mark.
 */
import { type Duration, parseDurationStrict } from '../../model/duration.ts';
import { invalidArgument } from '../../model/errors.ts';
import { tokenByClock } from '../../model/new-epoch.ts';
import type { Token } from '../../model/token.ts';

/**
 * A guard can prune marks that were stored before `beforeMs` and have no token above `tokenMax`.
 */
export interface Sweep {
  readonly beforeMs: number;
  readonly tokenMax: Token;
}

export class Pruning {
  /** How often a mark that's in use is refreshed, and how often a busy guard sweeps. */
  readonly intervalMs: number;
  readonly #afterMs: number;
  #sweepAtMs = 0;

  private constructor(afterMs: number) {
    this.#afterMs = afterMs;
    this.intervalMs = afterMs / 4;
  }

  /**
   * Returns `undefined` if the guard keeps all marks. Throws `invalid-argument` for an invalid
   * duration.
   */
  static after(markRetention: Duration | undefined): Pruning | undefined {
    if (markRetention === undefined) return undefined;
    const afterMs = parseDurationStrict(markRetention, 'markRetention');
    if (afterMs === 0) throw invalidArgument('`markRetention` must be greater than 0.');
    return new Pruning(afterMs);
  }

  /**
   * Returns a sweep if one is due. It stays due until `finishSweep` reports that nothing is left to
   * prune.
   */
  dueSweep(wallMs: number): Sweep | undefined {
    if (wallMs < this.#sweepAtMs) return undefined;
    // A token that's ahead of the clock could be forged. If it became the floor, it would block
    // every name.
    return {
      beforeMs: wallMs - this.#afterMs - this.intervalMs,
      tokenMax: tokenByClock(wallMs),
    };
  }

  finishSweep(wallMs: number): void {
    this.#sweepAtMs = wallMs + this.intervalMs;
  }
}
