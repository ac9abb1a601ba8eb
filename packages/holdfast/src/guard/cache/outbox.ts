/** Stores purges until all caches have confirmed them, so that another process can repeat them if the sender fails. */
import { toHex } from '../../base/bytes.ts';
import { systemRandom } from '../../base/node/system.ts';
import { invalidArgument } from '../../model/errors.ts';
import { tokenInSignedToken } from '../../model/signed-token.ts';
import { parseToken, type Token } from '../../model/token.ts';
import { parsePresented, presentedFromText } from '../grants/presented-grant.ts';
import { MarkTable } from '../marks/mark-table.ts';
import { lockNameOfPage } from './agent.ts';
import {
  type CacheRegion,
  type PurgeRegionsOptions,
  purgeRegions,
  type UnconfirmedCache,
} from './regions.ts';

/** @beta */
export interface RetryPurgesOptions extends Omit<PurgeRegionsOptions, 'floor'> {
  /**
   * Acquires the lock that protects a page, and returns the new grant as text. `page` is the `{name}` in its lock. Called when
   * an agent refuses the stored grant, as after its signed token has expired.
   */
  readonly renew?: ((page: string) => Promise<string>) | undefined;
}

interface Purge {
  /** Tells purges apart, because the holder may change the page and purge it again under the same grant. */
  readonly id: string;
  readonly grant: string;
  readonly target: string;
  /** The token of the purge. Stored separately, because a renewed grant has a higher token. */
  readonly floor: Token;
  /** The grant of a later holder. An agent that has seen it refuses the first grant as `stale-token`. */
  readonly renewed?: string;
}

/** The table has other entries, too. */
const PREFIX = 'purge/';
const REPEAT_CONCURRENCY = 50;

/** The next sender needs the same directory. Errors: `unsupported`, `storage-failed`. @beta */
export async function openPurgeOutbox(
  directory: string | URL,
  regions: readonly CacheRegion[],
): Promise<PurgeOutbox> {
  // Without regions, `retryTransaction` would take all stored purges for confirmed.
  if (!regions?.length) throw invalidArgument('regions: expected a list with at least one region');
  return new PurgeOutbox(MarkTable.openStandalone(directory), regions);
}

/** @beta */
export class PurgeOutbox {
  readonly #table: MarkTable;
  readonly #regions: readonly CacheRegion[];

  /** @internal */
  constructor(table: MarkTable, regions: readonly CacheRegion[]) {
    this.#table = table;
    this.#regions = regions;
  }

  /**
   * Stores a purge, and sends it like `purgeRegions`. Errors: those of `purgeRegions`, `invalid-token`, `token-unsigned` and
   * `storage-failed`.
   */
  async purge(
    grant: string,
    target: string,
    options: PurgeRegionsOptions = {},
  ): Promise<readonly UnconfirmedCache[]> {
    // With no regions, this only validates the arguments, so that a purge that can never be sent is not stored.
    await purgeRegions(grant, target, [], options);
    const id = toHex(systemRandom.bytes(8));
    const purge = { id, grant, target, floor: parseToken(options.floor ?? readToken(grant)) };
    await this.#table.update((table) => table.put(keyOf(purge), purge));
    return await this.#send(purge, options);
  }

  /**
   * Resends all unconfirmed purges, including those of an earlier process. Resolves with the caches that have still not
   * confirmed them. Errors: those of `renew`, and `storage-failed`.
   */
  async retry(options: RetryPurgesOptions = {}): Promise<readonly UnconfirmedCache[]> {
    const entries = await this.#table.entries();
    const purges = entries.filter(([key]) => key.startsWith(PREFIX)).values();
    const unconfirmed: UnconfirmedCache[] = [];
    const sendNext = async (): Promise<void> => {
      for (const [, purge] of purges) {
        unconfirmed.push(...(await this.#send(purge as Purge, options)));
      }
    };
    await Promise.all(Array.from({ length: REPEAT_CONCURRENCY }, sendNext));
    return unconfirmed;
  }

  async close(): Promise<void> {
    await this.#table.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #send(
    purge: Purge,
    { renew, ...options }: RetryPurgesOptions,
  ): Promise<readonly UnconfirmedCache[]> {
    const { target, floor } = purge;
    const send = (grant: string): Promise<readonly UnconfirmedCache[]> =>
      purgeRegions(grant, target, this.#regions, { ...options, floor });
    let unconfirmed = await send(purge.renewed ?? purge.grant);
    if (renew && unconfirmed.some(isGrantRejected)) {
      const renewed = await renew(lockNameOfPage(target));
      await this.#replace(purge, { ...purge, renewed });
      unconfirmed = await send(renewed);
    }
    // The purge is done when each cache has either confirmed it or is covered by a newer purge.
    if (unconfirmed.every(({ error }) => error.code === 'stale-token')) await this.#replace(purge);
    return unconfirmed;
  }

  /** Replaces or removes a stored purge. Keeps a later purge of the same page, floor and grant, which covers this one. */
  async #replace(purge: Purge, next?: Purge): Promise<void> {
    const key = keyOf(purge);
    await this.#table.update((table) => {
      if ((table.get(key) as Purge | undefined)?.id !== purge.id) return;
      if (next) table.put(key, next);
      else table.remove(key);
    });
  }
}

function isGrantRejected({ error }: UnconfirmedCache): boolean {
  return error.code !== 'unavailable' && error.code !== 'stale-token';
}

/** Errors: `invalid-token`, `token-unsigned`. */
function readToken(grant: string): Token {
  const { token, signed } = parsePresented(presentedFromText(grant, { lock: '-' }));
  return token ?? tokenInSignedToken(signed!);
}

function keyOf({ grant, target, floor }: Purge): string {
  return `${PREFIX}${target} ${floor} ${grant}`;
}
