/**
 * Two servers, of which one is active, and a witness that only votes. It is `paxosLease` with three members: a server is
 * active while it has the votes of two, and its own vote counts. Without the witness, two servers that lose their connection
 * cannot know which of them should go on.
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
