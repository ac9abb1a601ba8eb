/**
 * The client for a policy's witnesses. Holders use it to get certificates, and guards use it to
 * verify them.
 */
import { readFile } from 'node:fs/promises';
import { type Clock, HoldfastError, type Witnesses } from 'holdfast';
import { invalidArgument, systemClock, systemRandom } from 'holdfast/backend';
import {
  backoff,
  type Certificate,
  type Certification,
  type CertifyRequest,
  checkOptions,
  errorMessage,
  type OptionNames,
  SKEW_MS,
} from 'holdfast/internal';
import { CertificateVerifier, parseCertificate } from './admission/certificates.ts';
import { WitnessedLease } from './admission/lease.ts';
import { tokenAt } from './admission/rules.ts';
import { parseSecretKey, type SignerKey } from './note.ts';
import { findHolder, groupTime, type Policy, parsePolicy, requiredSigners } from './policy.ts';

/** Options for {@link openWitnesses}. @beta */
export interface WitnessesOptions {
  /**
   * Path to the secret key file for a holder listed in the policy. You need it to acquire locks,
   * but not to verify certificates.
   */
  readonly key?: string | URL | undefined;
  /** A custom `fetch` for requests to the witnesses and the metadata sequencer. */
  readonly fetch?: typeof globalThis.fetch | undefined;
  /** @internal */
  readonly clock?: Clock | undefined;
}

const OPTIONS: OptionNames<WitnessesOptions> = { key: true, fetch: 'function', clock: true };
const RETRY_MS_MAX = 500;

/**
 * Loads the witnesses from a policy file. Witnesses are independent servers that cosign locks. Pass
 * the result as the `witnesses` option to a lock, an election, or a guard.
 *
 * This doesn't open any connections, so there's nothing to close. Throws `invalid-argument` if the
 * policy or key is invalid or can't be read.
 * @beta
 */
export async function openWitnesses(
  policy: string | URL,
  options: WitnessesOptions = {},
): Promise<Witnesses> {
  checkOptions(options, OPTIONS);
  const { key, ...rest } = options;
  const holder = key === undefined ? undefined : parseSecretKey(await readText(key, 'key'));
  return new WitnessGroup(parsePolicy(await readText(policy, 'policy')), { ...rest, holder });
}

/** Reads a policy or key file. Throws `invalid-argument` if it can't be read. */
export async function readText(file: string | URL, what: string): Promise<string> {
  // If the caller passed a key instead of a path, the error from `readFile` would leak that secret.
  if (/^\s*PRIVATE\+KEY|\n/.test(`${file}`))
    throw invalidArgument(`${what} must be the path of a file, not its content.`);
  return await readFile(file, 'utf8').catch((error) => {
    throw invalidArgument(`Can't read the ${what} file: ${errorMessage(error)}`);
  });
}

/** Checks that `witnesses` came from `openWitnesses`, or throws `invalid-argument`. @internal */
export function requireGroup(witnesses: Witnesses): WitnessGroup {
  if (witnesses instanceof WitnessGroup) return witnesses;
  throw invalidArgument('witnesses must be the result of `await openWitnesses(…)`.');
}

/** @internal */
export class WitnessGroup implements Witnesses {
  readonly backendId: string;
  readonly policy: Policy;
  readonly clock: Clock;
  readonly fetch: WitnessesOptions['fetch'];
  readonly #holder: SignerKey | undefined;
  readonly #certificates: CertificateVerifier;

  constructor(
    policy: Policy,
    options: Omit<WitnessesOptions, 'key'> & { readonly holder?: SignerKey | undefined } = {},
  ) {
    requiredSigners(policy);
    this.backendId = `witnesses-${policy.quorum.name}`;
    this.policy = policy;
    this.clock = options.clock ?? systemClock;
    this.fetch = options.fetch;
    this.#holder = options.holder;
    this.#certificates = new CertificateVerifier(policy);
  }

  /**
   * Gets a lease signed by a quorum. Competing holders can split the vote, so after a failed
   * attempt we release our votes, back off for a random time, and retry with a higher token.
   */
  async certify(
    { lock, ttlMs, wait, onAttempt, onRetry }: CertifyRequest,
    signal: AbortSignal,
  ): Promise<Certification | undefined> {
    const { policy, backendId, clock, fetch } = this;
    const holder = this.#holder;
    if (!holder)
      throw invalidArgument(
        "Acquiring a lock requires a holder's key. Pass it when you open the witnesses: openWitnesses(policy, { key }).",
      );
    findHolder(policy, { group: policy.quorum.name, holder: holder.text, lock });
    // If the previous holder's clock was ahead of ours, the witnesses can reject our tokens for
    // this long even though the lock is free.
    const tryUntilMs = clock.now() + SKEW_MS;
    for (let attempt = 0; ; attempt++) {
      const token = tokenAt(groupTime(policy, clock));
      const lease = new WitnessedLease({
        policy,
        backendId,
        holder,
        clock,
        fetch,
        lock,
        token,
        ttlMs,
      });
      onAttempt?.(lease);
      try {
        await lease.begin(signal);
        return lease;
      } catch (thrown) {
        void lease.release();
        const error = HoldfastError.from(thrown);
        if (signal.aborted || error.code === 'permission-denied') throw thrown;
        if (!wait && error.code === 'stale-token' && clock.now() >= tryUntilMs) return undefined;
        onRetry?.(error);
      }
      await backoff({ clock, random: systemRandom }, attempt, RETRY_MS_MAX, signal);
    }
  }

  parse(certificate: string): Certificate {
    return this.#toWallTime(parseCertificate(certificate));
  }

  async verify(certificate: string): Promise<Certificate> {
    return this.#toWallTime(await this.#certificates.verify(certificate));
  }

  #toWallTime(certificate: Certificate): Certificate {
    return { ...certificate, expiresAtMs: certificate.expiresAtMs - this.policy.aheadMs };
  }
}
