/**
 * Assigns lagging watches to log scans. Each client group gets separate scans, so a group with
 * thousands of watches can't delay another group that's waiting for a lock.
 */
import type { WatchBatch } from '../../model/watch/watch.ts';
import type { CatchUp } from './catch-up.ts';
import type { Watcher } from './watcher.ts';

/** Limited because each scan takes memory. Further groups share the last lane. */
const LANES_MAX = 8;

interface Lane {
  clientGroup: string;
  readonly recent: CatchUp;
  readonly old: CatchUp;
}

export class CatchUpLanes {
  readonly #newCatchUp: (slower?: CatchUp) => CatchUp;
  readonly #lanes: Lane[] = [];
  readonly #all: CatchUp[] = [];

  constructor(newCatchUp: (slower?: CatchUp) => CatchUp) {
    this.#newCatchUp = newCatchUp;
  }

  /** `isOld`: the watch is far behind. It gets a separate scan, so that it does not delay the rest of its group. */
  add(watcher: Watcher, isOld: boolean): void {
    if (this.#find(watcher)) return;
    const { old, recent } = this.#laneOf(watcher.clientGroup);
    (isOld ? old : recent).add(watcher);
  }

  delete(watcher: Watcher): void {
    this.#find(watcher)?.delete(watcher);
  }

  /** See `CatchUp.share`. */
  share(watcher: Watcher, batch: WatchBatch): WatchBatch {
    return this.#find(watcher)?.share(batch) ?? batch;
  }

  /** Resolves when all watches with waiting readers are up to date. */
  async settled(): Promise<void> {
    for (const catchUp of this.#all) await catchUp.settled();
  }

  #find(watcher: Watcher): CatchUp | undefined {
    return this.#all.find((catchUp) => catchUp.has(watcher));
  }

  #laneOf(clientGroup: string): Lane {
    const own = this.#lanes.find((lane) => lane.clientGroup === clientGroup);
    if (own) return own;
    const idle = this.#lanes.find(({ recent, old }) => recent.isEmpty && old.isEmpty);
    if (idle) return Object.assign(idle, { clientGroup });
    if (this.#lanes.length < LANES_MAX) {
      const old = this.#newCatchUp();
      const recent = this.#newCatchUp(old);
      this.#lanes.push({ clientGroup, recent, old });
      // In this order, because `recent` passes watches on to `old`.
      this.#all.push(recent, old);
    }
    return this.#lanes.at(-1)!;
  }
}
