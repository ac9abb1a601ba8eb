/**
 * Tells operators about a leader that keeps failing. An election has at most one record, which each
 * failure overwrites. The record expires with its session, so nobody has to delete it when the
 * leader recovers or its process exits.
 */
import type { ClientContext } from '../context.ts';
import { withLimits } from '../limits.ts';
import { RESPONSE_MS_MAX } from '../session/requests.ts';
import { describeError } from './describe-error.ts';
import { type FailingLeaderRecord, failingLeaderKey } from './failing-leader-record.ts';

/** A leader counts as healthy once its callback has run for this long. */
export const HEALTHY_TERM_MS = 60_000;
/** A short outage causes one or two failures, which aren't worth an operator's attention. */
const REPORTED_FAILURES_MIN = 3;

interface Failure {
  readonly error: unknown;
  /** How many times in a row this process has failed. */
  readonly failures: number;
  readonly backoffMs: number;
}

/** Writes the record in the background. It's only informational, so it's fine to lose it. */
export function reportFailingLeader(
  context: ClientContext,
  election: string,
  { error, failures, backoffMs }: Failure,
): void {
  if (failures < REPORTED_FAILURES_MIN) return;
  const { namespace, identity, sessions } = context;
  const record: FailingLeaderRecord = {
    name: namespace + election,
    holder: identity.holder,
    failures,
    error: describeError(error),
  };
  const key = failingLeaderKey(namespace, election);
  const changes = [{ key, value: JSON.stringify(record), isEphemeral: true }];
  withLimits(context, { waitTimeout: RESPONSE_MS_MAX }, async (signal) => {
    const session = await sessions.openUnrenewed(backoffMs + HEALTHY_TERM_MS, signal);
    // End the session if the write fails, as it does on Kubernetes Leases, or it would leak there.
    await session
      .send({ type: 'write', expect: [], holds: [], changes }, signal)
      .catch(() => void sessions.endUnrenewed(session));
  }).catch(() => {});
}
