/**
 * Acquires several locks at once, all or nothing. They use the same queues as single locks with
 * those names.
 */
import { LIMITS } from '../../backend/contract.ts';
import { invalidArgument } from '../../model/errors.ts';
import { checkName } from '../../model/names.ts';
import type { Token } from '../../model/token.ts';
import type { ClientContext } from '../context.ts';
import { Grant, type GrantInit } from '../grant.ts';
import { Lockable } from './lockable.ts';

/** The grant for several locks that were acquired together. */
export class MultiGrant extends Grant {
  /** The fencing token for each lock, by name. All of them have the same value. */
  readonly tokens: ReadonlyMap<string, Token>;

  /** @internal */
  constructor(init: GrantInit, names: readonly string[]) {
    super(init);
    this.tokens = new Map(names.map((name) => [name, this.token]));
  }

  /** The names of the locks as guards see them, including the namespace. */
  override get lock(): readonly string[] {
    return this.lockRequest.names;
  }
}

export function createMultiLock(
  context: ClientContext,
  given: readonly string[],
): Lockable<MultiGrant> {
  const names = [...new Set(given.map((name) => checkName(name, context.namespace)))].sort();
  if (names.length === 0 || names.length > LIMITS.names)
    throw invalidArgument(`A list of locks must have 1 to ${LIMITS.names} names.`);
  return new Lockable(context, {
    kind: 'multi-lock',
    names,
    mode: 'exclusive',
    toGrant: (init) => new MultiGrant(init, names),
  });
}
