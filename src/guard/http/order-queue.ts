/**
 * Admits the numbered operations of a holder one after another. Otherwise each would raise the mark on arrival, and
 * lower orders that arrived earlier and still wait would then be refused.
 */
import { HoldfastError } from '../../model/errors.ts';
import { orderOfHolder } from '../../model/grant.ts';
import type { VerifiedGrant } from '../grants/verified-grant.ts';

export const WAITING_MAX = 1_000;

/** The operation with the highest order that is not admitted yet. */
interface Last {
  readonly order: number;
  readonly admitted: Promise<void>;
}

export class OrderQueue {
  /** By token, holder and resource. */
  readonly #queues = new Map<string, { last: Last; waiting: number }>();

  /** Calls `admit` after the lower orders that came earlier. Errors: those of `admit`; `conflict`. */
  async run({ token, order, resource }: VerifiedGrant, admit: () => Promise<void>): Promise<void> {
    const holder = orderOfHolder(order);
    if (order === undefined || order === holder) return await admit();
    const key = `${token} ${holder} ${resource}`;
    const known = this.#queues.get(key);
    if (known && known.waiting >= WAITING_MAX) throw tooMany(resource);
    const isNext = known !== undefined && known.last.order < order;
    const admitted = isNext ? known.last.admitted.catch(rethrowConflict).then(admit) : admit();
    const queue = known ?? { last: { order, admitted }, waiting: 0 };
    if (isNext) queue.last = { order, admitted };
    this.#queues.set(key, queue);
    queue.waiting++;
    try {
      await admitted;
    } finally {
      if (--queue.waiting === 0) this.#queues.delete(key);
    }
  }
}

/** An operation that has given up may be sent again, so the later ones must not pass it. */
function rethrowConflict(error: unknown): void {
  if (HoldfastError.is(error, 'conflict')) throw error;
}

function tooMany(resource: string): HoldfastError {
  const text = `${WAITING_MAX} numbered operations wait for ${JSON.stringify(resource)} already: try again when they are answered`;
  return new HoldfastError('conflict', text);
}
