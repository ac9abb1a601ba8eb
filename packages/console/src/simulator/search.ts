/** Binary search by time. Every animation frame searches lists with thousands of items. */

/** Counts the items whose time is at most `atMs`. The items must be sorted by time. */
export function countUntil<T>(
  items: readonly T[],
  atMs: number,
  time: (item: T) => number,
): number {
  let [low, high] = [0, items.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (time(items[middle]!) <= atMs) low = middle + 1;
    else high = middle;
  }
  return low;
}

export function findLatest<T extends { readonly atMs: number }>(
  items: readonly T[],
  atMs: number,
): T | undefined {
  return items[countUntil(items, atMs, (item) => item.atMs) - 1];
}
