/**
 * Requests and caches the signed token of a grant, for guards that require signed tokens.
 *
 * A signed token expires when the session would have expired without further renewals. So it is replaced after half of
 * its lifetime.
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
   * Request a new signed token, even if the cached one is valid. For a guard that no longer knows the key that signed the
   * cached signed token.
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
      const text = `"${this.#hold.name}": this backend (${backend.properties.name}) cannot sign tokens; use a Holdfast server`;
      throw new HoldfastError('unsupported', text);
    };
    this.#fresh = await requests.retry(sign, signal, { ttlMs });
    return this.#fresh.signedToken;
  }
}
