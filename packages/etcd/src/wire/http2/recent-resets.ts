/**
 * Tracks the streams that we recently reset, so that frames still in flight for them aren't treated
 * as errors.
 */

/** The limit is small, because an idle connection keeps these ids in memory. */
const IDS_MAX = 128;

/**
 * The ids of streams that we have reset. The peer may have sent frames for them before it saw the
 * reset, so these frames are ignored. On any other closed stream they are an error. When the set is
 * full, the oldest id is dropped, and frames for all ids up to it are ignored, too.
 */
export class RecentResets {
  readonly #ids = new Set<number>();
  #ignoredUpTo = 0;

  add(id: number): void {
    this.#ids.add(id);
    if (this.#ids.size <= IDS_MAX) return;
    for (const oldest of this.#ids) {
      this.#ids.delete(oldest);
      if (oldest > this.#ignoredUpTo) this.#ignoredUpTo = oldest;
      return;
    }
  }

  has(id: number): boolean {
    return id <= this.#ignoredUpTo || this.#ids.has(id);
  }
}
