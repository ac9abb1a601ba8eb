/**
 * Writes that their callers have given up and that may still be applied, because the authority did not answer.
 *
 * The next write of the client waits until these are closed. Otherwise a claim could appear after its release,
 * and would stay for ever.
 */
import { HoldfastError } from '../model/errors.ts';
import {
  ANSWER_MS_MAX,
  type Authority,
  noAnswerError,
  retryUntilAnswered,
} from './recipes/authority/authority.ts';
import { type Interruption, withTimeout } from './limits.ts';

/**
 * If closing fails with one of these errors, the attempt has ended, so the write will be refused too. Any other error
 * may have cleared by the time the write arrives.
 */
const ATTEMPT_ENDED_CODES: ReadonlySet<string> = new Set([
  'lease-not-found',
  'session-lost',
  'closed',
]);

/** Ensures that the write can no longer be applied. May be called several times. */
type Close = () => Promise<object>;

class AbandonedWrites {
  readonly #authority: Authority;
  readonly #unclosed = new Set<Close>();
  #closing: Promise<object> | undefined;

  constructor(authority: Authority) {
    this.#authority = authority;
  }

  add(close: Close): void {
    this.#unclosed.add(close);
  }

  async closeAll(interruption: Interruption): Promise<void> {
    while (this.#unclosed.size > 0) {
      await retryUntilAnswered(this.#authority, () => this.#close(), interruption);
    }
  }

  /** Concurrent calls share the requests. */
  #close(): Promise<object> {
    this.#closing ??= Promise.all(
      [...this.#unclosed].map((close) => this.#closeOne(close)),
    ).finally(() => {
      this.#closing = undefined;
    });
    return this.#closing;
  }

  async #closeOne(close: Close): Promise<void> {
    try {
      const answer = await withTimeout(this.#authority.clock, close(), ANSWER_MS_MAX);
      if (!answer) throw noAnswerError();
    } catch (error) {
      if (!ATTEMPT_ENDED_CODES.has(HoldfastError.from(error).code)) throw error;
    }
    this.#unclosed.delete(close);
  }
}

const ABANDONED = new WeakMap<Authority, AbandonedWrites>();

export function addAbandonedWrite(authority: Authority, close: Close): void {
  const writes = ABANDONED.get(authority) ?? new AbandonedWrites(authority);
  ABANDONED.set(authority, writes);
  writes.add(close);
}

export async function closeAbandonedWrites(
  authority: Authority,
  interruption: Interruption,
): Promise<void> {
  await ABANDONED.get(authority)?.closeAll(interruption);
}
