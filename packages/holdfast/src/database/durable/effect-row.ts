/**
 * The row of an effect, and the rules by which it changes.
 *
 *     unused, call-again ── intent ──▶ called ── answer ──▶ answered ── store ──▶ done
 *                ▲── no effect, or operator ─┴─ operator ──▶ abandoned
 */
import type { EffectReport, EffectResolution } from '../../model/work.ts';
import { hashName, type Row } from './table.ts';
import { encodeValue } from './values.ts';

/** By then, `store` has failed or its caller has died, and no other caller may come. */
const UNSTORED_AFTER_MS = 60_000;

export interface EffectRow extends Row {
  readonly kind: 'effect';
  readonly state: 'unused' | 'call-again' | 'called' | 'answered' | 'done' | 'abandoned';
  /** The random id of the last attempt. */
  readonly intent: string;
  readonly attempts: number;
  readonly holder: string | undefined;
  readonly firstCalledAtMs: number;
  readonly deadlineAtMs: number;
  /** With an error, the last attempt will bring no answer. */
  readonly lastError?: string | undefined;
  /** A call has succeeded, but its answer could not be stored. Only an operator may allow another one. */
  readonly hasHappened?: boolean;
  readonly answer?: string | undefined;
  readonly answeredBy?: string;
  /** The unused answers, by the id of their attempt. */
  readonly late?: Readonly<Record<string, string>> | undefined;
}

/** The key depends only on the name, so that it outlives an intent that the database has lost. */
export function idempotencyKey(name: string): string {
  return hashName(name).replace(/(.{8})(.{4}).(.{3}).(.{3})/, '$1-$2-4$3-8$4-');
}

function isCalling({ state, lastError, deadlineAtMs }: EffectRow, nowMs: number): boolean {
  return state === 'called' && lastError === undefined && nowMs < deadlineAtMs;
}

export function isDecided({ state }: EffectRow): boolean {
  return state === 'answered' || state === 'done' || state === 'abandoned';
}

/** The first answer counts, from whichever attempt. */
export function addAnswer(row: EffectRow, intent: string, answer: string): EffectRow {
  if (row.answeredBy === intent) return row;
  if (isDecided(row)) return { ...row, isOpen: true, late: { ...row.late, [intent]: answer } };
  return { ...row, isOpen: true, state: 'answered', answer, answeredBy: intent };
}

/** Removes the answer, which may be a secret. */
export function closeEffect(row: EffectRow, state: 'done' | 'abandoned'): EffectRow {
  return { ...row, state, answer: undefined, isOpen: row.late !== undefined };
}

/** Returns `undefined` if the resolution does not apply to the row. */
export function resolveEffect(
  row: EffectRow,
  resolution: EffectResolution,
  nowMs: number,
): EffectRow | undefined {
  if (!row.isOpen || isCalling(row, nowMs)) return undefined;
  if (resolution === 'abandon') {
    const isClosed = row.state === 'done' || row.state === 'abandoned';
    return isClosed ? { ...row, late: undefined, isOpen: false } : closeEffect(row, 'abandoned');
  }
  if (isDecided(row)) return undefined;
  if (resolution === 'call-again') return { ...row, state: 'call-again', hasHappened: false };
  return addAnswer(row, 'operator', encodeValue(resolution.answer, 'the answer'));
}

export function reportEffect(id: string, row: EffectRow, nowMs: number): EffectReport {
  const { attempts, holder, lastError, firstCalledAtMs, deadlineAtMs, updatedAtMs } = row;
  return {
    id,
    key: idempotencyKey(row.name),
    state: reportState(row, nowMs),
    attempts,
    holder,
    lastError,
    firstCalledAtMs,
    deadlineAtMs,
    updatedAtMs,
  };
}

function reportState(row: EffectRow, nowMs: number): EffectReport['state'] {
  if (row.state === 'called') return isCalling(row, nowMs) ? 'calling' : 'in-doubt';
  if (row.state === 'answered' && nowMs - row.updatedAtMs > UNSTORED_AFTER_MS) return 'unstored';
  return row.state === 'answered' || row.state === 'call-again' ? row.state : 'late-answer';
}
