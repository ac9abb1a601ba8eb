/** When a guard forgets unused marks. The highest forgotten token is the *floor*, which stands in for all of them. */
import { type Duration, parseDurationStrict } from '../../model/duration.ts';
import { invalidArgument } from '../../model/errors.ts';
import { revisionByClock } from '../../model/new-epoch.ts';
import type { Token } from '../../model/token.ts';

/** A guard may forget the marks that were stored before `beforeMs`, and have no token above `tokenMax`. */
export interface Sweep {
  readonly beforeMs: number;
  readonly tokenMax: Token;
}

export class Pruning {
  /** A mark in use is stored again after this time, and a busy guard sweeps as often. */
  readonly intervalMs: number;
  readonly #afterMs: number;
  #sweepAtMs = 0;

  private constructor(afterMs: number) {
    this.#afterMs = afterMs;
    this.intervalMs = afterMs / 4;
  }

  /** Returns undefined for a guard that keeps all marks. Errors: `invalid-argument`. */
  static after(markRetention: Duration | undefined): Pruning | undefined {
    if (markRetention === undefined) return undefined;
    const afterMs = parseDurationStrict(markRetention, 'markRetention');
    if (afterMs === 0) throw invalidArgument('markRetention: expected more than 0');
    return new Pruning(afterMs);
  }

  /** Returns a sweep until `finishSweep` says that no such marks are left. */
  dueSweep(wallMs: number): Sweep | undefined {
    if (wallMs < this.#sweepAtMs) return undefined;
    // A token ahead of the clock may be invented. As the floor, it would block every name.
    return {
      beforeMs: wallMs - this.#afterMs - this.intervalMs,
      tokenMax: revisionByClock(wallMs),
    };
  }

  finishSweep(wallMs: number): void {
    this.#sweepAtMs = wallMs + this.intervalMs;
  }
}
