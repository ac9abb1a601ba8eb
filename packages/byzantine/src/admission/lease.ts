/**
 * The holder's side of a lease signed by witnesses. Generates the lease's key, renews the lease,
 * and releases it.
 */
import { generateKeyPairSync, sign } from 'node:crypto';
import { type Clock, HoldfastError, type Token } from 'holdfast';
import {
  type Bytes,
  type Certification,
  errorMessage,
  inBackground,
  LEASE_MS_MAX,
  publicEd25519,
  SKEW_MS,
  sleep,
} from 'holdfast/internal';
import { type AskOptions, askWitnesses, type Post } from '../ask.ts';
import type { SignerKey } from '../note.ts';
import { groupTime, type Policy } from '../policy.ts';
import { getCertificate } from './certificates.ts';
import { writeRelease, writeRequest } from './messages.ts';

const LEASE_MS_MIN = 3 * SKEW_MS;
const RESPONSE_MS_MAX = 3_000;
const RELEASE_MS_MAX = 1_000;
const RELEASE_ATTEMPTS = 3;
const RETRY_MS = 100;

export interface LeaseTerms extends Pick<AskOptions, 'fetch'> {
  readonly policy: Policy;
  readonly backendId: string;
  readonly holder: SignerKey;
  readonly clock: Clock;
  readonly lock: string;
  readonly token: Token;
  readonly ttlMs: number;
}

export class WitnessedLease implements Certification {
  readonly token: Token;
  readonly backendId: string;
  certificate = '';
  readonly #pair = generateKeyPairSync('ed25519');
  readonly key: string = publicEd25519(this.#pair.publicKey);
  readonly #terms: LeaseTerms;
  readonly #leaseMs: number;
  readonly #ended = new AbortController();
  #lastRequest = '';
  #lastFailure: unknown;
  #deadlineMs = Infinity;
  #cancelDeadline = (): void => {};
  #releasing: Promise<void> | undefined;

  constructor(terms: LeaseTerms) {
    this.token = terms.token;
    this.backendId = terms.backendId;
    this.#terms = terms;
    this.#leaseMs = Math.min(Math.max(terms.ttlMs, LEASE_MS_MIN), LEASE_MS_MAX);
  }

  get ended(): AbortSignal {
    return this.#ended.signal;
  }

  get isLive(): boolean {
    if (this.#terms.clock.now() >= this.#deadlineMs) this.#expire();
    return !this.ended.aborted;
  }

  /**
   * Gets the lease's first certificate and starts renewing it. If this throws, the caller must call
   * `release`, because some witnesses may already have voted.
   */
  async begin(signal: AbortSignal): Promise<void> {
    await this.#request(signal);
    // The renewal loop only throws once the lease has ended, so there's nothing to report.
    this.#keepRenewing().catch(() => {});
  }

  sign(message: Bytes): Bytes {
    if (!this.isLive) throw this.ended.reason;
    return sign(null, message, this.#pair.privateKey);
  }

  release(): Promise<void> {
    this.#end('The lock was released.');
    this.#releasing ??= this.#release();
    return this.#releasing;
  }

  async #request(signal: AbortSignal): Promise<void> {
    const { policy, holder, clock, fetch, lock } = this.#terms;
    const { token, key, certificate } = this;
    const sentAtMs = clock.now();
    const expiresAtMs = Math.floor(groupTime(policy, clock) + this.#leaseMs);
    const claims = {
      group: policy.quorum.name,
      lock,
      token,
      key,
      holder: holder.text,
      expiresAtMs,
    };
    const request = writeRequest({ claims, certificate }, holder.secret);
    this.#lastRequest = request;
    const timeout = Math.min(RESPONSE_MS_MAX, Math.ceil(this.#leaseMs / 3));
    this.certificate = await getCertificate(
      policy,
      { claims, request, holder },
      { clock, fetch, signal, timeout, retryMs: RETRY_MS },
    );
    // A response that arrives after the deadline or a release must not revive the lease.
    if (!this.isLive) return;
    this.#lastFailure = undefined;
    // If the clocks jumped forward during the request, the witnesses signed a shorter lease than we
    // asked for.
    const endMs = Math.min(
      sentAtMs + this.#leaseMs,
      clock.now() + expiresAtMs - groupTime(policy, clock),
    );
    // A renewal never shortens a witness's vote on its monotonic clock, so the previous
    // certificate's deadline is still safe.
    const previousMs = certificate ? this.#deadlineMs : -Infinity;
    // Stop a little early, because a guard's clock may be ahead of ours.
    this.#deadlineMs = Math.max(previousMs, endMs - SKEW_MS);
    this.#cancelDeadline();
    this.#cancelDeadline = clock.wakeAt(this.#deadlineMs, () => this.#expire(), true);
  }

  async #keepRenewing(): Promise<void> {
    const clock = inBackground(this.#terms.clock);
    for (;;) {
      const pauseMs = this.#lastFailure ? this.#leaseMs / 20 : (this.#deadlineMs - clock.now()) / 3;
      await sleep(clock, pauseMs, this.ended);
      if (!this.isLive) return;
      await this.#request(this.ended).catch((error) => {
        this.#lastFailure = error;
      });
    }
  }

  /**
   * Sends the release to every witness. A witness that misses it keeps its vote until the lease
   * expires.
   */
  async #release(): Promise<void> {
    const { policy, clock, fetch } = this.#terms;
    const text = writeRelease(this.#lastRequest, this.#pair.privateKey);
    const send = (post: Post, attempts: number): Promise<string> =>
      post('release', text).catch(async (error) => {
        if (attempts === 1) throw error;
        await sleep(inBackground(clock), RETRY_MS);
        return await send(post, attempts - 1);
      });
    await askWitnesses(policy, (_, post) => send(post, RELEASE_ATTEMPTS), {
      clock,
      fetch,
      timeout: RELEASE_MS_MAX,
    }).catch(() => {});
  }

  #expire(): void {
    this.#end(
      `The witnesses didn't renew the lease in time${this.#lastFailure ? `: ${errorMessage(this.#lastFailure)}` : '.'}`,
    );
  }

  #end(why: string): void {
    this.#cancelDeadline();
    if (!this.ended.aborted)
      this.#ended.abort(new HoldfastError('lock-lost', why, { token: this.token }));
  }
}
