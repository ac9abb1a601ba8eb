/** The option `within`, with which a call names the grant that encloses it. */
import { invalidArgument, withOutcome } from '../../../model/errors.ts';
import type { Interruption } from '../../limits.ts';
import { Grant } from '../../grant.ts';
import type { Line } from './line.ts';

export interface WithinOptions {
  /**
   * A grant that the caller holds during this call. If the call would wait for it, or for a grant that encloses it, the
   * error is `deadlock`. When it ends, so do the wait and the new grant, with `grant-lost`. Its signal also
   * aborts that of the new grant.
   */
  readonly within?: Grant | undefined;
}

/** Runs `acquire`, and ends it and its grant with the enclosing grant. */
export async function acquireWithin<G extends Grant | undefined>(
  outer: Grant | undefined,
  interruption: Interruption,
  acquire: (interruption: Interruption) => Promise<G>,
): Promise<G> {
  if (outer === undefined) return await acquire(interruption);
  if (!(outer instanceof Grant)) {
    throw invalidArgument('within: expected a grant; for a tick, pass `tick.grant`');
  }
  outer.ensureHeld();
  interruption.interruptOn((fail) => outer.onEnd(() => fail(lossOf(outer))));
  const grant = await acquire(interruption);
  if (grant && !outer.held) {
    void grant.release().catch(() => {});
    throw withOutcome(lossOf(outer), 'unknown');
  }
  grant?.endWith(outer);
  return grant;
}

function lossOf(grant: Grant): unknown {
  try {
    return grant.ensureHeld();
  } catch (error) {
    return error;
  }
}

/** The enclosing grants that hold the lock of this line. They may belong to another client of the same authority. */
export function enclosingGrants(within: Grant | undefined, { session, lockPrefix }: Line): Grant[] {
  const found: Grant[] = [];
  for (let grant = within; grant; grant = grant.within) {
    const isSameAuthority =
      grant.session.authority.engine === session.authority.engine ||
      (grant.authorityName !== undefined && grant.authorityName === session.authorityName);
    if (isSameAuthority && grant.lockPrefixes.includes(lockPrefix)) found.push(grant);
  }
  return found;
}
