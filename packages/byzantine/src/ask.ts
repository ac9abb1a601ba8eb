/**
 * Sends a request to all of a policy's witnesses in parallel. It resolves as soon as a quorum has
 * signed, so a few unresponsive or Byzantine witnesses can't delay it.
 */

import { type Clock, type Duration, type ErrorCode, HoldfastError } from 'holdfast';
import { invalidArgument, parseDuration, systemClock } from 'holdfast/backend';
import { abortAfter, abortable, inBackground, readBody, sleep, text } from 'holdfast/internal';
import type { VerifierKey } from './note.ts';
import { isQuorum, type KnownWitness, type Policy } from './policy.ts';

const TIMEOUT_MS = 5_000;
/**
 * How long requests to slow witnesses keep running after the result is known. If we aborted them
 * right away, a slow witness would miss every vote and release.
 */
const LINGER_MS = 500;
const REJECTIONS: Readonly<Record<number, ErrorCode>> = {
  403: 'permission-denied',
  409: 'stale-token',
};
const RESPONSE_LENGTH_MAX = 65_536;
const REASON_LENGTH_MAX = 200;

export interface AskOptions {
  /** How long to wait for the witnesses. @default 5,000 */
  readonly timeout?: Duration | undefined;
  /**
   * How long to wait before retrying a witness that responded with `stale-token`, as long as the
   * result is undecided. Witnesses see a lease expire at slightly different times. Without a retry,
   * a request sent at that moment would have to wait for any unresponsive witness to time out.
   */
  readonly retryMs?: number | undefined;
  readonly fetch?: typeof globalThis.fetch | undefined;
  readonly clock?: Clock | undefined;
  readonly signal?: AbortSignal | undefined;
}

/**
 * Sends a request to one witness and returns the response body. Throws `stale-token` for HTTP 409,
 * `permission-denied` for HTTP 403, and `unavailable` for other error responses.
 */
export type Post = (path: string, body: string) => Promise<string>;

/**
 * Calls `ask` for every witness, and returns the results once a quorum has succeeded. `ask` must
 * verify the witness's response and throw if it's invalid.
 *
 * Throws `stale-token` or `permission-denied` if so many witnesses return that error that the rest
 * can't form a quorum. Any other failure to reach a quorum throws `unavailable`.
 */
export async function askWitnesses<T>(
  { witnesses, quorum }: Pick<Policy, 'witnesses' | 'quorum'>,
  ask: (witness: KnownWitness, post: Post) => Promise<T>,
  options: AskOptions = {},
): Promise<readonly T[]> {
  const { clock = systemClock, timeout = TIMEOUT_MS, fetch = globalThis.fetch } = options;
  const late = new HoldfastError('deadline-exceeded', 'The request timed out.');
  const { controller, signal, unlink } = abortAfter(
    clock,
    parseDuration(timeout, 'timeout'),
    late,
    options.signal,
  );
  const responses = new Map<VerifierKey, T>();
  const failures = new Map<KnownWitness, HoldfastError>();
  const askOne = async (witness: KnownWitness): Promise<void> => {
    try {
      const post = postTo(witness, fetch, signal);
      responses.set(witness.key, await abortable(ask(witness, post), signal));
      failures.delete(witness);
    } catch (error) {
      failures.set(witness, reasonOf(error));
    }
  };
  const result = Promise.withResolvers<readonly T[]>();
  const decide = (): void => {
    if (isQuorum(quorum, new Set(responses.keys()))) {
      result.resolve([...responses.values()]);
      return;
    }
    const code = agreedRejection({ witnesses, quorum }, failures);
    if (!code && responses.size + failures.size < witnesses.length) return;
    const reasons = [...failures].map(([{ name }, { message }]) => `${name}: ${message}`).sort();
    const text = `Too few witnesses signed (${reasons.map((one) => one.replace(/\.$/, '')).join('; ')}).`;
    result.reject(options.signal?.reason ?? new HoldfastError(code ?? 'unavailable', text));
  };
  let isOpen = true;
  const all = witnesses.map(async (witness) => {
    while (isOpen) {
      await askOne(witness);
      decide();
      if (!options.retryMs || failures.get(witness)?.code !== 'stale-token') return;
      await sleep(inBackground(clock), options.retryMs);
    }
  });
  decide();
  try {
    return await result.promise;
  } finally {
    isOpen = false;
    unlink();
    void Promise.all(all).then(
      clock.wakeAt(clock.now() + LINGER_MS, () => controller.abort(late), true),
    );
  }
}

/**
 * Returns a function for sending a series of requests to one witness, each with its own timeout.
 */
export function connectWitness(
  witness: KnownWitness,
  {
    clock = systemClock,
    fetch = globalThis.fetch,
    signal: given,
  }: Omit<AskOptions, 'timeout' | 'retryMs'>,
): Post {
  return async (path, body) => {
    const late = new HoldfastError('deadline-exceeded', 'The request timed out.');
    const { signal, unlink } = abortAfter(clock, TIMEOUT_MS, late, given);
    try {
      return await abortable(postTo(witness, fetch, signal)(path, body), signal);
    } catch (error) {
      throw reasonOf(error);
    } finally {
      unlink();
    }
  };
}

function postTo(
  { name, url }: KnownWitness,
  fetch: typeof globalThis.fetch,
  signal: AbortSignal,
): Post {
  if (!url) throw invalidArgument(`The policy doesn't list a URL for ${name}.`);
  return (path, body) =>
    postText(`${url}/${path}`, body, { fetch, signal, bytesMax: RESPONSE_LENGTH_MAX });
}

/** Posts a request and returns the response body. Throws the same errors as `Post` and `fetch`. */
export async function postText(
  url: string,
  request: string,
  {
    fetch,
    signal,
    bytesMax,
  }: { fetch: typeof globalThis.fetch; signal: AbortSignal; bytesMax: number },
): Promise<string> {
  const ask = () => fetch(url, { method: 'POST', body: request, signal, redirect: 'error' });
  // Retry once, because the server may have just closed an idle connection. These requests are safe
  // to retry.
  const response = await ask().catch((error: unknown) => {
    if (signal.aborted) throw error;
    return ask();
  });
  const body = await readBody(response, signal, bytesMax);
  if (!body) throw new HoldfastError('unavailable', 'Its response is too long.');
  if (response.ok) return text(body);
  const why =
    text(body)
      .replace(/\p{Cc}/gu, ' ')
      .trim()
      .slice(0, REASON_LENGTH_MAX) || `It responded with HTTP ${response.status}.`;
  throw new HoldfastError(REJECTIONS[response.status] ?? 'unavailable', why);
}

/**
 * Converts an error to a `HoldfastError`. Uses the message from the error's cause if there is one,
 * because `fetch` itself only says "fetch failed."
 */
function reasonOf(error: unknown): HoldfastError {
  if (HoldfastError.is(error)) return error;
  const { cause, message } = error as Error;
  return new HoldfastError(
    'unavailable',
    cause instanceof Error ? cause.message || message : message,
  );
}

/**
 * Returns an error code if so many witnesses rejected with it that the rest can't form a quorum.
 */
function agreedRejection(
  { witnesses, quorum }: Pick<Policy, 'witnesses' | 'quorum'>,
  failures: ReadonlyMap<KnownWitness, HoldfastError>,
): ErrorCode | undefined {
  return Object.values(REJECTIONS).find((code) => {
    const others = witnesses.filter((witness) => failures.get(witness)?.code !== code);
    return !isQuorum(quorum, new Set(others.map(({ key }) => key)));
  });
}
