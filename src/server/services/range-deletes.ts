/**
 * Keeps the range deletes of one group of clients from occupying an embedded store. Such a request is short, but may scan
 * 100,000 keys without yielding, and can be repeated for ever if it is refused. So the store gets one of them at a time, and
 * after a slow one, the next waits for the same time again.
 */
import type { Clock } from '../../base/clock.ts';
import { ConcurrencyLimit, cancelledBy } from '../../model/concurrency-limit.ts';
import { abortError } from '../../model/errors.ts';
import { isSingle } from '../../model/range.ts';
import type { PlainOperation, TxnRequest, TxnResult } from '../../model/transaction.ts';
import { someOperation } from '../../model/txn-contents.ts';
import type { Call } from '../backend.ts';

/** Quicker requests cause no pause. */
const SLOW_MS = 2;

const isRangeDelete = (one: PlainOperation): boolean => one.type === 'delete' && !isSingle(one);

export function deletesRange(request: TxnRequest): boolean {
  return someOperation(request, isRangeDelete);
}

export class RangeDeletes {
  readonly #clock: Clock;
  /** By the name of the group. */
  readonly #limits = new Map<string, ConcurrencyLimit>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** A request that waits is dropped when its call ends. */
  async run(
    { queueKey: { group }, signal }: Pick<Call, 'queueKey' | 'signal'>,
    write: (onEvaluated: (ms: number) => void) => Promise<TxnResult>,
  ): Promise<TxnResult> {
    if (signal.aborted) throw abortError(signal, 'rejected');
    const limit = this.#limits.get(group) ?? new ConcurrencyLimit(1);
    this.#limits.set(group, limit);
    const place = limit.enter(cancelledBy(signal));
    if (place) await place;
    const leave = (): void => {
      limit.leave();
      if (limit.isIdle) this.#limits.delete(group);
    };
    let isEvaluated = false;
    // The next request need not wait until this one is durable.
    const onEvaluated = (ms: number): void => {
      if (isEvaluated) return;
      isEvaluated = true;
      if (ms < SLOW_MS) leave();
      else this.#clock.wakeAt(this.#clock.now() + ms, leave);
    };
    try {
      return await write(onEvaluated);
    } finally {
      onEvaluated(0);
    }
  }
}
