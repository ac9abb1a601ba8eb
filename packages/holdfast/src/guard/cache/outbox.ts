/**
 * Stores purges until every cache has confirmed them, so that another process can retry them if the
 * sender crashes.
 */
import { toHex } from '../../base/bytes.ts';
import { systemRandom } from '../../base/node/system.ts';
import { invalidArgument } from '../../model/errors.ts';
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
   * Called when an agent rejects the stored grant, for example because its token is too old to check.
   * Acquire the page's lock, and return the new grant as a string. `page` is the `{name}` part of
   * the lock's name.
   */
  readonly renew?: ((page: string) => Promise<string>) | undefined;
}

interface Purge {
  /**
   * A unique ID, because a holder can change and purge a page more than once with the same grant.
   */
  readonly id: string;
  readonly grant: string;
  readonly target: string;
  /**
   * The purge's original token. It's stored separately because a renewed grant has a higher one.
   */
  readonly floor: Token;
  /**
   * A later holder's grant. An agent that has seen it rejects the original grant with
   * `stale-token`.
   */
  readonly renewed?: string;
}

/** Separates purges from the table's other entries. */
const PREFIX = 'purge/';
const REPEAT_CONCURRENCY = 50;

/**
 * Opens an outbox that stores purges until every cache has confirmed them. A process that takes
 * over must use the same directory. Can throw `unsupported` or `storage-failed`.
 * @beta
 */
export async function openPurgeOutbox(
  directory: string | URL,
  regions: readonly CacheRegion[],
): Promise<PurgeOutbox> {
  // With no regions, `retry` would treat every stored purge as confirmed.
  if (!regions?.length)
    throw invalidArgument('`regions` must be an array with at least one region.');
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
   * Stores a purge and sends it to every region. Pass the grant as `String(grant)`. Resolves with
   * the caches that haven't confirmed the purge.
   *
   * Can throw `invalid-argument`, `invalid-token`, or `storage-failed`.
   */
  async purge(
    grant: string,
    target: string,
    options: PurgeRegionsOptions = {},
  ): Promise<readonly UnconfirmedCache[]> {
    // With no regions, this only validates the arguments, so that we never store a purge that can't
    // be sent.
    await purgeRegions(grant, target, [], options);
    const id = toHex(systemRandom.bytes(8));
    const purge = { id, grant, target, floor: parseToken(options.floor ?? readToken(grant)) };
    await this.#table.update((table) => table.put(keyOf(purge), purge));
    return await this.#send(purge, options);
  }

  /**
   * Resends all unconfirmed purges, including any left by an earlier process. Resolves with the
   * caches that still haven't confirmed them. Can throw `storage-failed`, or whatever `renew`
   * throws.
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
    // The purge is done when every cache has confirmed it or is covered by a newer purge.
    if (unconfirmed.every(({ error }) => error.code === 'stale-token')) await this.#replace(purge);
    return unconfirmed;
  }

  /**
   * Replaces or removes a stored purge, unless a later purge with the same page, floor, and grant
   * has superseded it.
   */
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

/** Throws `invalid-token` if the grant is malformed. */
function readToken(grant: string): Token {
  return parsePresented(presentedFromText(grant, { lock: '-' })).token;
}

function keyOf({ grant, target, floor }: Purge): string {
  return `${PREFIX}${target} ${floor} ${grant}`;
}
