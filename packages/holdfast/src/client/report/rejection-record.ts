/** What the client stores about a refusal, and the console reads. */
import type { Token } from '../../model/token.ts';

/** The times of a refusal are from the wall clock of the guard. */
export interface RejectionRecord {
  readonly guard: string;
  readonly resource: string;
  readonly holder?: string | undefined;
  /** The holder that has raised the mark, or else the one that had the lock at the refusal. */
  readonly newerHolder?: string | undefined;
  readonly mark?: Token | undefined;
  readonly times: number;
  readonly firstMs: number;
  readonly lastMs: number;
}
