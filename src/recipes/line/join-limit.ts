/**
 * Limits how many claims of a session join one line at a time. The authority sorts the line for each of them, so
 * thousands at once would delay the renewals until the session is lost.
 */
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import type { Session } from '../session/session.ts';

export const JOINS_MAX = 32;
/** The number of lines whose limits a session remembers. */
const LINES_MAX = 1_000;
const LIMITS = new WeakMap<Session, Map<string, ConcurrencyLimit>>();

export function joinLimitOf(session: Session, lockPrefix: string): ConcurrencyLimit {
  const limits = LIMITS.get(session) ?? new Map<string, ConcurrencyLimit>();
  const limit = limits.get(lockPrefix) ?? new ConcurrencyLimit(JOINS_MAX);
  if (limits.size >= LINES_MAX) limits.clear();
  LIMITS.set(session, limits.set(lockPrefix, limit));
  return limit;
}
