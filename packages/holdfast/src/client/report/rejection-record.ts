/** The record that the client stores when a guard rejects an operation. The console reads it. */
import type { Token } from '../../model/token.ts';

/** Timestamps come from the guard's wall clock. */
export interface RejectionRecord {
  readonly guard: string;
  readonly resource: string;
  readonly holder?: string | undefined;
  /**
   * The holder that advanced the high-water mark. If that's unknown, it's whoever held the lock at
   * the time of the rejection.
   */
  readonly newerHolder?: string | undefined;
  readonly mark?: Token | undefined;
  readonly times: number;
  readonly firstMs: number;
  readonly lastMs: number;
}
