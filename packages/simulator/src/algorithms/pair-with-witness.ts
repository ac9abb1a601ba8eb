/**
 * An active server, a standby, and a witness that only votes. This is `paxosLease` with three
 * members: a server is active while it has two votes, and its own vote counts. Without the witness,
 * two servers that lose contact can't tell which of them should be active.
 */
import { constant } from '../world/laws.ts';
import type { Workload } from '../world/setup.ts';

/** Members 0 and 1 are the servers, and always want to be active. Member 2 is the witness. */
export const PAIR: Workload = {
  requests: 'each-member',
  requesters: [0, 1],
  thinkMs: constant(0),
  holdMs: constant(Number.POSITIVE_INFINITY),
};
