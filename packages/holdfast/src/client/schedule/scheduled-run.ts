/** What the work gets: one attempt to run a tick. */

import type { GrantRecord } from '../../model/grant.ts';
import type { Token } from '../../model/token.ts';
import type { Grant } from '../grant.ts';
import type { OpenTick } from './state.ts';

/** The JSON form of a tick, for logs. */
export interface TickRecord {
  readonly id: string;
  readonly name: string;
  readonly scheduledAt: Date;
  readonly attempt: number;
  readonly token: Token;
  readonly grant: GrantRecord;
}

/** One attempt to run a tick. Show it to a guard like a grant. */
export class Tick {
  /** The same for all attempts: `billing/2027-01-01T01:00:00.000Z`. */
  readonly id: string;
  readonly name: string;
  /** The moment of the schedule. The work may start later. */
  readonly scheduledAt: Date;
  /** 1 for the first attempt. */
  readonly attempt: number;
  readonly grant: Grant;
  /** Higher for each attempt, so that guards refuse the earlier ones. */
  readonly token: Token;
  /** Aborts when the grant is lost, at the time limit, and when the next tick cancels this one. */
  readonly signal: AbortSignal;
  /** Throws `grant-lost` if the grant is no longer held. */
  readonly ensureHeld: () => void;

  /** @internal */
  constructor(name: string, { atMs, attempts }: OpenTick, grant: Grant) {
    this.id = tickId(name, atMs);
    this.name = name;
    this.scheduledAt = new Date(atMs);
    this.attempt = attempts;
    this.grant = grant;
    this.token = grant.token;
    this.signal = grant.signal;
    this.ensureHeld = grant.ensureHeld;
  }

  toJSON(): TickRecord {
    const { id, name, scheduledAt, attempt, token, grant } = this;
    return { id, name, scheduledAt, attempt, token, grant: grant.toJSON() };
  }

  /** Formats the grant for guards in other processes. */
  toString(): string {
    return String(this.grant);
  }
}

/** What a schedule does at each tick. */
export type ScheduleWork = (tick: Tick) => unknown;

/** The work was ended from outside, as systemd does with all processes of a service. During a shutdown, its tick runs again. */
export class WorkTerminatedError extends Error {}

export function tickId(name: string, atMs: number): string {
  return `${name}/${new Date(atMs).toISOString()}`;
}
