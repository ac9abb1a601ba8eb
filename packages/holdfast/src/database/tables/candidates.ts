/**
 * Splits a write that has a row limit into a read followed by a write. This is for databases where
 * a single statement would lock or wait for other rows while it scans.
 */
import { systemRandom } from '../../base/node/system.ts';

interface Steps {
  /** Reads the keys of the first rows that match, without a lock. */
  find(limit: number): Promise<string[]>;
  /** Changes the rows that still match, and returns how many there were. */
  change(keys: string[]): Promise<number>;
}

const FURTHER_CANDIDATES = 32;

/**
 * Changes up to `limit` rows. Every worker competes for the first ones, so a worker that loses the
 * race tries again at a random offset among the next rows.
 */
export async function changeCandidates(limit: number, { find, change }: Steps): Promise<number> {
  const lost = new Set<string>();
  for (let further = 0; ; further = lost.size + FURTHER_CANDIDATES) {
    const found = (await find(limit + further)).filter((key) => !lost.has(key));
    if (found.length === 0) return 0;
    const first = Math.floor(systemRandom.next() * Math.max(found.length - limit + 1, 0));
    const keys = found.slice(first, first + limit);
    const count = await change(keys);
    if (count > 0) return count;
    for (const key of keys) lost.add(key);
  }
}
