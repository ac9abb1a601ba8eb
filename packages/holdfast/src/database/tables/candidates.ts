/** Carries out a write with a limit in two steps, in the databases whose search for rows would lock or await other rows. */
import { systemRandom } from '../../base/node/system.ts';

interface Steps {
  /** Reads the keys of the first rows that match, without a lock. */
  find(limit: number): Promise<string[]>;
  /** Changes those of the rows that still match, and returns their number. */
  change(keys: string[]): Promise<number>;
}

const FURTHER_CANDIDATES = 32;

/** All workers want the first rows. A worker that has lost them goes on at a random place among the next ones. */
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
