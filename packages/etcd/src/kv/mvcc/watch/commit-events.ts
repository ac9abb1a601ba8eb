/**
 * Collects a durable commit's events for the watches on one range. Each batch is built once and
 * shared by all watches with the same options (`noPut`, `noDelete`, and `prevKv`).
 */
import type { Header, Revision } from '../../model/transaction.ts';
import type { Event, WatchBatch, WatchRequest } from '../../model/watch/watch.ts';
import type { ChangeEvent } from './change-event.ts';

/** The fixed cost of serving a watch is about that of delivering this many events. */
const EVENTS_PER_COST_UNIT = 1_024;

export class CommitEvents {
  readonly header: Header;
  /** In order; every change is in the range. */
  readonly #changes: readonly ChangeEvent[];
  /** Batches by options; `undefined` if the options leave no event. */
  readonly #batches = new Map<number, WatchBatch | undefined>();

  constructor(header: Header, changes: readonly ChangeEvent[]) {
    this.header = header;
    this.#changes = changes;
  }

  get firstRevision(): Revision {
    return this.#changes[0]!.revision;
  }

  /** The cost of delivering these events to one watch: 1 for each `EVENTS_PER_COST_UNIT` events, rounded up. */
  get deliveryCost(): number {
    return Math.ceil(this.#changes.length / EVENTS_PER_COST_UNIT);
  }

  /** The batch for a watch with these options. Excludes revisions before `start`. */
  batch(request: WatchRequest, start: Revision): WatchBatch | undefined {
    if (start > this.firstRevision) return this.#build(request, start);
    const { prevKv, noPut, noDelete } = request;
    const cacheKey = (prevKv ? 1 : 0) + (noPut ? 2 : 0) + (noDelete ? 4 : 0);
    if (!this.#batches.has(cacheKey)) this.#batches.set(cacheKey, this.#build(request, start));
    return this.#batches.get(cacheKey);
  }

  #build({ prevKv, noPut, noDelete }: WatchRequest, start: Revision): WatchBatch | undefined {
    const events: Event[] = [];
    for (const change of this.#changes) {
      if (change.revision < start || (change.isPut ? noPut : noDelete)) continue;
      events.push(change.event(prevKv === true));
    }
    return events.length === 0 ? undefined : { header: this.header, events };
  }
}
