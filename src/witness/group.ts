/** The witnesses of a policy file, as the holders of locks and guards use them. */
import type { SealKeySet } from '../guard/seals/seal.ts';
import { HoldfastError } from '../model/errors.ts';
import { checkOptions, type OptionNames } from '../model/options.ts';
import { keyIdOf, type SealedToken } from '../model/seal.ts';
import { type AskOptions, askWitnesses } from './ask.ts';
import {
  certificateKeys,
  joinSignatures,
  requiredSigners,
  signatureOf,
  signedText,
} from './certificate.ts';
import { type Policy, parsePolicy } from './policy.ts';
import { THRESHOLD, ThresholdCertifier } from './threshold/threshold.ts';

export type WitnessGroupOptions = Omit<AskOptions, 'signal'>;

const OPTIONS: OptionNames<WitnessGroupOptions> = {
  timeout: true,
  fetch: 'function',
  clock: true,
};

/**
 * Witnesses that certify tokens. Pass the group to a guard as its seal keys:
 * `seal: { keys: witnesses, required: true }`. Errors: `invalid-argument` if a line of the policy is invalid (the
 * message names it), or if the quorum is too small.
 */
export function witnessGroup(policy: string, options: WitnessGroupOptions = {}): WitnessGroup {
  checkOptions(options, OPTIONS);
  return new WitnessGroup(parsePolicy(policy), options);
}

export class WitnessGroup implements SealKeySet {
  readonly signer = undefined;
  readonly verifiers: SealKeySet['verifiers'];
  readonly #policy: Policy;
  readonly #options: WitnessGroupOptions;
  readonly #threshold: ThresholdCertifier | undefined;

  constructor(policy: Policy, options: WitnessGroupOptions) {
    this.#policy = policy;
    this.#options = options;
    const keys = policy.witnesses.map(({ key }) => key);
    const needed = requiredSigners(policy);
    const verifiers = new Map(certificateKeys(keys, needed).verifiers);
    if (policy.threshold) {
      this.#threshold = new ThresholdCertifier(policy.threshold, needed);
      verifiers.set(THRESHOLD, this.#threshold.holds);
    }
    this.verifiers = verifiers;
  }

  /** Verifies a threshold certificate in advance, because that is slow. Guards call this before `verifySeal`. */
  async ready(sealed: string): Promise<void> {
    if (keyIdOf(sealed) === THRESHOLD) await this.#threshold?.check(sealed);
  }

  /**
   * Lets the witnesses sign a token that the authority has sealed. The result is used like a sealed token, and expires
   * with it. Errors: `unavailable`; `stale` if they have signed a higher token of this lock, or this one for another holder.
   */
  async certify(
    sealed: SealedToken,
    { signal }: Pick<AskOptions, 'signal'> = {},
  ): Promise<SealedToken> {
    const options = { ...this.#options, signal };
    if (this.#threshold) {
      return { ...sealed, seal: await this.#threshold.certify(sealed.seal, this.#policy, options) };
    }
    const signed = signedText(sealed.seal);
    const signatures = await askWitnesses(
      this.#policy,
      async ({ key }, post) => {
        const signature = signatureOf(await post('sign-token', sealed.seal), signed, key);
        if (signature) return signature;
        throw new HoldfastError('proof-invalid', 'its signature does not hold');
      },
      options,
    );
    return { ...sealed, seal: joinSignatures(signed, signatures) };
  }
}
