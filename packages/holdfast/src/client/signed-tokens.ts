/**
 * Requests and caches a grant's signed token, for guards that require one.
 *
 * A signed token expires when its session would have if it were never renewed again, so the cache
 * replaces it halfway through its lifetime.
 */
import type { Hold } from '../backend/contract.ts';
import { HoldfastError } from '../model/errors.ts';
import type { SignedToken } from '../model/signed-token.ts';
import type { ClientContext } from './context.ts';
import { withLimits } from './limits.ts';
import type { Session } from './session/session.ts';

/** @beta */
export interface SignedTokenOptions {
  /**
   * Requests a new signed token even if the cached one is still valid. Use this when a guard no
   * longer recognizes the key that signed the cached token.
   */
  readonly refresh?: boolean | undefined;
}

export class SignedTokenCache {
  readonly #context: ClientContext;
  readonly #session: Session;
  readonly #hold: Hold;
  #fresh: { readonly signedToken: SignedToken; readonly untilMs: number } | undefined;
  #pending: Promise<SignedToken> | undefined;

  constructor(context: ClientContext, session: Session, hold: Hold) {
    this.#context = context;
    this.#session = session;
    this.#hold = hold;
  }

  /** Concurrent calls share one request. */
  async get({ refresh = false }: SignedTokenOptions = {}): Promise<SignedToken> {
    if (this.#fresh && !refresh && this.#context.clock.now() < this.#fresh.untilMs)
      return this.#fresh.signedToken;
    this.#pending ??= withLimits(this.#context, {}, () => this.#request()).finally(() => {
      this.#pending = undefined;
    });
    return await this.#pending;
  }

  async #request(): Promise<SignedToken> {
    const { backend, clock, requests } = this.#context;
    const { id, ttlMs, signal } = this.#session;
    const sign = async (limit: AbortSignal) => {
      const sentAtMs = clock.now();
      const signedToken = await backend.signToken?.(id, this.#hold, limit);
      if (signedToken) return { signedToken, untilMs: sentAtMs + signedToken.validMs / 2 };
      const text = `Can't sign the token for "${this.#hold.name}", because this backend (${backend.properties.name}) doesn't support signed tokens. Use a Holdfast server.`;
      throw new HoldfastError('unsupported', text);
    };
    this.#fresh = await requests.retry(sign, signal, { ttlMs });
    return this.#fresh.signedToken;
  }
}
