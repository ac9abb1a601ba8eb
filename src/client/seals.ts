/**
 * Requests and caches the sealed token of a grant, for guards that require seals.
 *
 * A seal expires when the lease would have expired without further renewals. So it is replaced after half of
 * its lifetime.
 */
import type { Bytes } from '../base/bytes.ts';
import { HoldfastError } from '../model/errors.ts';
import type { SealedToken } from '../model/seal.ts';
import type { Token } from '../model/token.ts';
import type { Session } from './session/session.ts';

export interface SealOptions {
  /**
   * Request a new seal, even if the cached one is valid. For a guard that no longer knows the key that signed the
   * cached seal.
   */
  readonly refresh?: boolean | undefined;
}

export interface SealedClaim {
  readonly name: string;
  readonly key: Bytes;
  readonly token: Token;
  readonly session: Session;
}

export class SealCache {
  readonly #claim: SealedClaim;
  #fresh: { readonly sealed: SealedToken; readonly untilMs: number } | undefined;
  #pending: Promise<SealedToken> | undefined;

  constructor(claim: SealedClaim) {
    this.#claim = claim;
  }

  /** Concurrent calls share one request. */
  async get({ refresh = false }: SealOptions = {}): Promise<SealedToken> {
    const { clock } = this.#claim.session.authority;
    if (this.#fresh && !refresh && clock.now() < this.#fresh.untilMs) return this.#fresh.sealed;
    this.#pending ??= this.#request().finally(() => {
      this.#pending = undefined;
    });
    return await this.#pending;
  }

  async #request(): Promise<SealedToken> {
    const { key, token, session, name } = this.#claim;
    const { engine, clock } = session.authority;
    const { sealer } = engine;
    if (!sealer) {
      throw new HoldfastError(
        'unsupported',
        `"${name}": this authority (${engine.capabilities.name}) cannot seal tokens; use a Holdfast server`,
      );
    }
    let sentAtMs = 0;
    const answer = await session.call(() => {
      sentAtMs = clock.now();
      return sealer.seal({ key, token, lease: session.id });
    });
    const sealed = { ...answer };
    this.#fresh = { sealed, untilMs: sentAtMs + sealed.validMs / 2 };
    return sealed;
  }
}
