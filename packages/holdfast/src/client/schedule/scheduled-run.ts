/** The argument that a `locks.schedule` callback receives. */

import type { GrantRecord } from '../../model/grant.ts';
import type { Token } from '../../model/token.ts';
import type { Grant } from '../grant.ts';
import { runId, type StoredRun } from './record.ts';

/** One attempt at a scheduled run. Pass it to a guard just like a grant. */
export class ScheduledRun {
  /** Identifies the run, and stays the same after a takeover: `billing/2027-01-01T01:00:00.000Z`. */
  readonly id: string;
  /** The name of the schedule, which is also the name of its lock. */
  readonly name: string;
  /** When the run was due. It may start later. */
  readonly scheduledAt: Date;
  /** Starts at 1, and goes up each time an interrupted run is taken over. */
  readonly attempt: number;
  readonly grant: Grant;
  /** The fencing token. It's higher for each attempt, so that guards reject the earlier ones. */
  readonly token: Token;
  /** Aborts when the lock is lost or the run times out. */
  readonly signal: AbortSignal;
  /** Throws `lock-lost` if the lock is no longer held. */
  readonly ensureHeld: () => void;

  /** @internal */
  constructor({ scheduledAtMs, attempt }: StoredRun, grant: Grant) {
    this.id = runId(grant.name, scheduledAtMs);
    this.name = grant.name;
    this.scheduledAt = new Date(scheduledAtMs);
    this.attempt = attempt;
    this.grant = grant;
    this.token = grant.token;
    this.signal = grant.signal;
    this.ensureHeld = grant.ensureHeld;
  }

  /** Returns the run as plain data, including its grant. */
  toJSON(): Pick<ScheduledRun, 'id' | 'name' | 'scheduledAt' | 'attempt' | 'token'> & {
    readonly grant: GrantRecord;
  } {
    const { id, name, scheduledAt, attempt, token, grant } = this;
    return { id, name, scheduledAt, attempt, token, grant: grant.toJSON() };
  }

  /** Formats the grant for guards in other processes. */
  toString(): string {
    return String(this.grant);
  }
}
