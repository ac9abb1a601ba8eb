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
/** Slow witnesses get this long after the decision. Otherwise they would miss every vote and every release. */
const LINGER_MS = 500;
const REFUSALS: Readonly<Record<number, ErrorCode>> = {
  403: 'permission-denied',
  409: 'stale-token',
};
const RESPONSE_LENGTH_MAX = 65_536;
const REASON_LENGTH_MAX = 200;

export interface AskOptions {
  /** How long to wait for the witnesses. @default 5,000 */
  readonly timeout?: Duration | undefined;
  /**
   * While the result is open, a witness that has said `stale-token` is asked again after this pause. Witnesses see a lease end at
   * different moments, and a request in between would otherwise wait for the silent ones.
   */
  readonly retryMs?: number | undefined;
  readonly fetch?: typeof globalThis.fetch | undefined;
  readonly clock?: Clock | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** Sends a request to one witness, and returns the text of the answer. Errors: `stale-token` for 409, `permission-denied` for 403, `unavailable`. */
export type Post = (path: string, body: string) => Promise<string>;

/**
 * Returns the answers of a quorum. `ask` verifies the answer of one witness, and throws if it is wrong. Errors:
 * `unavailable`; `stale-token` or `permission-denied` if so many witnesses have said so that one of them is honest.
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
  const answers = new Map<VerifierKey, T>();
  const failures = new Map<KnownWitness, HoldfastError>();
  const askOne = async (witness: KnownWitness): Promise<void> => {
    try {
      const post = postTo(witness, fetch, signal);
      answers.set(witness.key, await abortable(ask(witness, post), signal));
      failures.delete(witness);
    } catch (error) {
      failures.set(witness, reasonOf(error));
    }
  };
  const result = Promise.withResolvers<readonly T[]>();
  const decide = (): void => {
    if (isQuorum(quorum, new Set(answers.keys()))) {
      result.resolve([...answers.values()]);
      return;
    }
    const code = agreedRejection({ witnesses, quorum }, failures);
    if (!code && answers.size + failures.size < witnesses.length) return;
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

/** For a long exchange with one witness: each request has its own time limit. */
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
  throw new HoldfastError(REFUSALS[response.status] ?? 'unavailable', why);
}

/** Prefers the message of the error's cause, because `fetch` itself only reports that it has failed. */
function reasonOf(error: unknown): HoldfastError {
  if (HoldfastError.is(error)) return error;
  const { cause, message } = error as Error;
  return new HoldfastError(
    'unavailable',
    cause instanceof Error ? cause.message || message : message,
  );
}

/** A refusal by so many witnesses that the others are no quorum. */
function agreedRejection(
  { witnesses, quorum }: Pick<Policy, 'witnesses' | 'quorum'>,
  failures: ReadonlyMap<KnownWitness, HoldfastError>,
): ErrorCode | undefined {
  return Object.values(REFUSALS).find((code) => {
    const others = witnesses.filter((witness) => failures.get(witness)?.code !== code);
    return !isQuorum(quorum, new Set(others.map(({ key }) => key)));
  });
}
