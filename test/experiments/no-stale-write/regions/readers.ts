/**
 * Continuously reads pages from the caches, and counts how often a cache reverts to older content.
 */
import { setTimeout as pause } from 'node:timers/promises';
import type { Context } from '../../../../scripts/experiment.ts';

const EVERY_MS = 15;
const RESPONSE_MS_MAX = 2_000;

export class Readers {
  reads = 0;
  readonly #newest = new Map<string, number>();
  readonly #returned = new Map<string, number>();

  static start(context: Context, caches: readonly string[], pages: readonly string[]): Readers {
    const readers = new Readers();
    const stop = new AbortController();
    const reading = caches.flatMap((cache) =>
      pages.map((page) => readers.#read(cache, page, stop.signal)),
    );
    context.cleanup(() => {
      stop.abort();
      return Promise.all(reading);
    });
    return readers;
  }

  /** How many times a cache has reverted to an older version of this page. */
  returns(page: string): number {
    return this.#returned.get(page) ?? 0;
  }

  async #read(cache: string, page: string, stop: AbortSignal): Promise<void> {
    let last = 0;
    while (!stop.aborted) {
      const version = await versionAt(cache, page);
      if (version !== undefined) {
        this.reads++;
        const newest = this.#newest.get(cache + page) ?? 0;
        // Count each revert once, rather than every time we read the older version.
        if (version < newest && version !== last) {
          this.#returned.set(page, this.returns(page) + 1);
        }
        this.#newest.set(cache + page, Math.max(version, newest));
        last = version;
      }
      await pause(EVERY_MS);
    }
  }
}

/** Returns the version of a page that a cache serves, or undefined if the request fails. */
export async function versionAt(cache: string, page: string): Promise<number | undefined> {
  try {
    const signal = AbortSignal.timeout(RESPONSE_MS_MAX);
    const response = await fetch(cache + page, { signal });
    const text = await response.text();
    return response.ok ? Number(text) : undefined;
  } catch {
    return undefined;
  }
}
