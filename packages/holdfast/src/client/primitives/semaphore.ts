/**
 * A semaphore with a fixed number of permits. Each permit occupies a slot, and fencing tokens
 * increase monotonically within each slot.
 */
import { invalidArgument } from '../../model/errors.ts';
import type { GrantRecord } from '../../model/grant.ts';
import { checkName } from '../../model/names.ts';
import type { ClientContext } from '../context.ts';
import { Grant } from '../grant.ts';
import { Lockable, type TtlOptions } from './lockable.ts';

const PERMITS_MAX = 2 ** 31 - 1;

export class Permit extends Grant {
  /** The permit's number, starting at 0. Guards only compare tokens within the same slot. */
  readonly slot: number = this.lockRequest.slot!;

  /** Returns the permit as plain data, which a guard in another process can check. */
  override toJSON(): GrantRecord {
    return { ...super.toJSON(), slot: this.slot };
  }
}

export class Semaphore extends Lockable<Permit> {
  readonly name: string;
  /**
   * The number of permits. If clients disagree about it, each one waits until the number of holders
   * is below its own limit.
   */
  readonly permits: number;

  /** @internal */
  constructor(name: string, permits: number, context: ClientContext, { ttl }: TtlOptions) {
    const names = [checkName(name, context.namespace)];
    if (!Number.isInteger(permits) || permits < 1 || permits > PERMITS_MAX) {
      throw invalidArgument(`permits: expected a whole number from 1 to ${PERMITS_MAX}`);
    }
    super(context, {
      kind: 'semaphore',
      names,
      mode: { permits },
      ttl,
      toGrant: (init) => new Permit(init),
    });
    this.name = name;
    this.permits = permits;
  }
}
