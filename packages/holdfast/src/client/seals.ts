/**
 * Requests and caches the sealed token of a grant, for guards that require seals.
 *
 * A seal expires when the session would have expired without further renewals. So it is replaced after half of
 * its lifetime.
 */
import type { Hold } from '../backend/contract.ts';
import { HoldfastError } from '../model/errors.ts';
import type { SealedToken } from '../model/seal.ts';
import type { ClientContext } from './context.ts';
import { withLimits } from './limits.ts';
import type { Session } from './session/session.ts';

/** @beta */
export interface SealOptions {
  /**
   * Request a new seal, even if the cached one is valid. For a guard that no longer knows the key that signed the
   * cached seal.
   */
  readonly refresh?: boolean | undefined;
}

export class SealCache {
  readonly #context: ClientContext;
  readonly #session: Session;
  readonly #hold: Hold;
  #fresh: { readonly sealed: SealedToken; readonly untilMs: number } | undefined;
  #pending: Promise<SealedToken> | undefined;

  constructor(context: ClientContext, session: Session, hold: Hold) {
    this.#context = context;
    this.#session = session;
    this.#hold = hold;
  }

  /** Concurrent calls share one request. */
  async get({ refresh = false }: SealOptions = {}): Promise<SealedToken> {
    if (this.#fresh && !refresh && this.#context.clock.now() < this.#fresh.untilMs)
      return this.#fresh.sealed;
    this.#pending ??= withLimits(this.#context, {}, () => this.#request()).finally(() => {
      this.#pending = undefined;
    });
    return await this.#pending;
  }

  async #request(): Promise<SealedToken> {
    const { backend, clock, requests } = this.#context;
    const { id, ttlMs, signal } = this.#session;
    const seal = async (limit: AbortSignal) => {
      const sentAtMs = clock.now();
      const sealed = await backend.seal?.(id, this.#hold, limit);
      if (sealed) return { sealed, untilMs: sentAtMs + sealed.validMs / 2 };
      const text = `"${this.#hold.name}": this backend (${backend.properties.name}) cannot seal tokens; use a Holdfast server`;
      throw new HoldfastError('unsupported', text);
    };
    this.#fresh = await requests.retry(seal, signal, { ttlMs });
    return this.#fresh.sealed;
  }
}
