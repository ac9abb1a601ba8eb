/**
 * Sends a purge to the cache agents in several regions, and reports which caches didn't confirm it.
 */
import type { Clock } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { type Duration, parseDuration } from '../../model/duration.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import { parseToken, type Token } from '../../model/token.ts';
import { attempts } from '../attempts.ts';
import { rejectionOf } from '../http/problems.ts';
import { serviceAddress } from '../http/target.ts';
import { TOKEN_HEADER } from '../http/tokens.ts';
import { CONFIRMED_HEADER, FLOOR_HEADER, purgeablePath } from './agent.ts';

/** A region with its own cache agent. @beta */
export interface CacheRegion {
  readonly name: string;
  /** The URL of the agent's purge listener (`agent.control`), such as `http://10.0.1.5:6090`. */
  readonly url: string;
  /**
   * The URLs of the agent's caches. If the agent doesn't respond, they're all reported as
   * unconfirmed.
   */
  readonly caches: readonly string[];
}

/** @beta */
export interface UnconfirmedCache {
  readonly region: string;
  readonly cache: string;
  /**
   * Why the cache didn't confirm. `stale-token` means that a newer purge arrived first, and its
   * sender is told about any unconfirmed caches. After any other error, you need to retry the
   * purge.
   */
  readonly error: HoldfastError;
}

/** @beta */
export interface PurgeRegionsOptions {
  /** How long to keep retrying in a region that hasn't confirmed the purge. @default '30s' */
  readonly waitTimeout?: Duration | undefined;
  /**
   * The original purge's fencing token, if you're retrying it as a later holder.
   * @default the grant's token
   */
  readonly floor?: Token | string | undefined;
  /** @internal */
  readonly clock?: Clock | undefined;
}

/** An agent responds within this time unless the connection is lost. */
const ATTEMPT_MS_MAX = 120_000;
/** The status that an agent responds with when all of its caches have confirmed. */
const CONFIRMED = 204;

/**
 * Resolves with the caches that haven't confirmed the purge. An empty array means that no cache
 * serves older content. `grant` is a string, from `String(grant)`, so that it can be sent after the
 * lock is released.
 *
 * Throws `invalid-token` if `floor` isn't a token, and `invalid-argument` for other invalid
 * arguments.
 */
export async function purgeRegions(
  grant: string,
  target: string,
  regions: readonly CacheRegion[],
  options: PurgeRegionsOptions = {},
): Promise<readonly UnconfirmedCache[]> {
  checkOptions(options, { waitTimeout: true, floor: true, clock: true });
  const { waitTimeout = '30s' } = options;
  const withinMs =
    waitTimeout === Number.POSITIVE_INFINITY
      ? waitTimeout
      : parseDuration(waitTimeout, 'waitTimeout');
  if (typeof grant !== 'string' || !/^[\x20-\x7e]+$/.test(grant)) {
    throw invalidArgument('`grant` must be a string. Pass `String(grant)`.');
  }
  if (options.floor !== undefined) parseToken(options.floor);
  const path = encodeURI(purgeablePath(target));
  for (const { name, url, caches } of regions) {
    serviceAddress(url);
    if (caches.length > 0) continue;
    // Without a list of caches, a failed purge would look confirmed.
    throw invalidArgument(
      `The region "${name}" doesn't list any caches. Add their URLs to \`caches\`.`,
    );
  }
  const purges = regions.map(async (region) => {
    const url = new URL(path, region.url);
    const { error, caches } = await purgeRegion(grant, url, region.caches, {
      ...options,
      withinMs,
    });
    return caches.map((cache) => ({ region: region.name, cache, error: error! }));
  });
  return (await Promise.all(purges)).flat();
}

/** The caches that are still unconfirmed after an attempt, and the reason. */
interface Remainder {
  readonly caches: readonly string[];
  readonly error?: HoldfastError;
}

async function purgeRegion(
  grant: string,
  url: URL,
  caches: readonly string[],
  { withinMs, floor, clock = systemClock }: PurgeRegionsOptions & { readonly withinMs: number },
): Promise<Remainder> {
  const endMs = clock.now() + withinMs;
  const headers = {
    [TOKEN_HEADER]: grant,
    ...(floor !== undefined && { [FLOOR_HEADER]: `${floor}` }),
  };
  let remainder: Remainder = { caches };
  for await (const _ of attempts(clock, withinMs)) {
    const leftMs = Math.min(Math.max(1, Math.ceil(endMs - clock.now())), ATTEMPT_MS_MAX);
    // A cache that has confirmed the purge stays confirmed, even if a later attempt gets no
    // response.
    remainder = await purgeOnce(url, headers, remainder.caches, leftMs);
    if (remainder.error?.code !== 'unavailable') break;
  }
  return remainder;
}

async function purgeOnce(
  url: URL,
  headers: Readonly<Record<string, string>>,
  caches: readonly string[],
  timeoutMs: number,
): Promise<Remainder> {
  try {
    const response = await fetch(url, {
      method: 'POST',
      headers,
      // A proxy could redirect to a login page, which would look like a confirmation.
      redirect: 'manual',
      signal: AbortSignal.timeout(timeoutMs),
    });
    const body = await response.text();
    if (response.status === CONFIRMED && response.headers.has(CONFIRMED_HEADER))
      return { caches: [] };
    const rejection = rejectionOf(response.status, body);
    if (rejection) return { caches, error: rejection };
    const { type, caches: named = caches } = readProblem(body);
    // Only the agent's own rejection is final. Other responses may come from a proxy, and a retry
    // could reach the agent.
    const isFinal = response.status < 500 && type?.startsWith('urn:holdfast:');
    const text = `The cache agent at ${url.origin} responded with ${response.status}: ${body.slice(0, 500)}`;
    const error = isFinal
      ? invalidArgument(text)
      : new HoldfastError('unavailable', text, { outcome: 'unknown' });
    return { caches: named, error };
  } catch (cause) {
    const text = `The cache agent at ${url.origin} didn't respond: ${cause}`;
    return {
      caches,
      error: new HoldfastError('unavailable', text, { outcome: 'unknown', cause }),
    };
  }
}

/** Reads the problem type and the list of caches from an agent's rejection. */
function readProblem(body: string): {
  readonly type?: string;
  readonly caches?: readonly string[];
} {
  try {
    const { type, caches } = JSON.parse(body) as Readonly<Record<string, unknown>>;
    const isList = Array.isArray(caches) && caches.every((one) => typeof one === 'string');
    return {
      ...(typeof type === 'string' && { type }),
      ...(isList && caches.length > 0 && { caches }),
    };
  } catch {
    return {};
  }
}
