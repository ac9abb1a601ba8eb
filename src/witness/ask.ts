/**
 * Asks all witnesses of a policy in parallel. The result is complete as soon as a quorum has signed, so a few silent or
 * dishonest witnesses cause no delay.
 */

import { text } from '../base/bytes.ts';
import { abortAfter, type Clock } from '../base/clock.ts';
import { systemClock } from '../base/node/system.ts';
import { readBody } from '../base/read-body.ts';
import { type Duration, parseDuration } from '../model/duration.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import type { VerifierKey } from './note.ts';
import { isQuorum, type KnownWitness, type Policy } from './policy.ts';

const TIMEOUT_MS = 5_000;
const ANSWER_LENGTH_MAX = 65_536;
const REASON_LENGTH_MAX = 200;

export interface AskOptions {
  /** How long to wait for the witnesses. @default 5,000 */
  readonly timeout?: Duration | undefined;
  readonly fetch?: typeof globalThis.fetch | undefined;
  readonly clock?: Clock | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** Sends a request to one witness, and returns the text of the answer. Errors: `stale` for the status 409; `unavailable`. */
export type Post = (path: string, body: string) => Promise<string>;

/**
 * Returns the answers of a quorum. `ask` verifies the answer of one witness, and throws if it is wrong. Errors:
 * `unavailable`; `stale` if so many witnesses have refused as stale that the others are no quorum, so at least one
 * refusal is honest.
 */
export async function askWitnesses<T>(
  { witnesses, quorum }: Pick<Policy, 'witnesses' | 'quorum'>,
  ask: (witness: KnownWitness, post: Post) => Promise<T>,
  options: AskOptions = {},
): Promise<readonly T[]> {
  const { clock = systemClock, timeout = TIMEOUT_MS, fetch = globalThis.fetch } = options;
  const late = new HoldfastError('deadline-exceeded', 'no answer came in time');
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
      const post: Post = (path, body) =>
        send(witness, path, { method: 'POST', body, signal }, fetch);
      answers.set(witness.key, await ask(witness, post));
    } catch (error) {
      failures.set(witness, reasonOf(error));
    }
  };
  try {
    return await new Promise((resolve, reject) => {
      const decide = (): void => {
        if (isQuorum(quorum, new Set(answers.keys()))) resolve([...answers.values()]);
        else if (answers.size + failures.size < witnesses.length) return;
        else if (options.signal?.aborted) reject(options.signal.reason);
        else reject(noQuorum({ witnesses, quorum }, failures));
      };
      for (const witness of witnesses) void askOne(witness).then(decide);
      decide();
    });
  } finally {
    unlink();
    // Ends the requests that no longer matter.
    controller.abort(late);
  }
}

async function send(
  { name, url }: KnownWitness,
  path: string,
  request: RequestInit,
  fetch: typeof globalThis.fetch,
): Promise<string> {
  if (!url) throw invalidArgument(`the policy has no URL of ${name}`);
  const ask = (): Promise<Response> => fetch(`${url}/${path}`, request);
  // Retry once, because the witness may just have closed an idle connection. Its requests are safe to repeat.
  const response = await ask().catch((error: unknown) => {
    if (request.signal?.aborted) throw error;
    return ask();
  });
  const body = await readBody(response, request.signal ?? undefined, ANSWER_LENGTH_MAX);
  if (!body) throw new HoldfastError('unavailable', 'its answer is too long');
  if (response.ok) return text(body);
  const why =
    text(body).trim().slice(0, REASON_LENGTH_MAX) || `it answered with ${response.status}`;
  throw new HoldfastError(response.status === 409 ? 'stale' : 'unavailable', why);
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

function noQuorum(
  { witnesses, quorum }: Pick<Policy, 'witnesses' | 'quorum'>,
  failures: ReadonlyMap<KnownWitness, HoldfastError>,
): HoldfastError {
  const others = witnesses.filter((witness) => failures.get(witness)?.code !== 'stale');
  const isStale = !isQuorum(quorum, new Set(others.map(({ key }) => key)));
  const reasons = [...failures].map(([{ name }, { message }]) => `${name}: ${message}`);
  const text = `too few witnesses have signed (${reasons.join('; ')})`;
  return new HoldfastError(isStale ? 'stale' : 'unavailable', text);
}
