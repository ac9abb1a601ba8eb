/**
 * Certificates with one signature for one public key, in place of a list. The key is a polynomial over the scalars of
 * BLS12-381. The secret of each witness is the value of the polynomial at the id of that witness's own key (its
 * `place`). The witness signs a share with this secret. Enough shares combine to a signature by the value at 0, which
 * no witness knows.
 */

import { fromBase64url, toBase64url } from '../../base/base64url.ts';
import { type Bytes, EMPTY, text } from '../../base/bytes.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { type AskOptions, askWitnesses } from '../ask.ts';
import { joinSignatures, signedText } from '../certificate.ts';
import type { VerifierKey } from '../note.ts';
import type { Policy } from '../policy.ts';
import { calculate, type Share } from './curve-thread.ts';
import { parseThresholdKey, type ThresholdKey, writeThresholdKey } from './threshold-key.ts';

/** The key id of these certificates. */
export const THRESHOLD = 'threshold';

/** How many verification results are cached. */
const CHECKED_MAX = 1_000;

/** What `holdfast witness --share` reads. */
interface ShareFile {
  /**
   * The public key of the only witness that may use this share. A witness that was set up anew has a new key and must
   * not use it, because it has forgotten what it has signed.
   */
  readonly witness: string;
  readonly threshold: string;
  readonly secret: string;
}

/** Makes a new threshold key, and the text of a share file for each witness, in their order. Errors: `invalid-argument`. */
export async function dealShares(
  witnesses: readonly VerifierKey[],
  needed: number,
): Promise<{ readonly key: string; readonly files: readonly string[] }> {
  const places = witnesses.map(({ id }) => id);
  // A witness with id 0 would get the secret of the whole key. Two witnesses with equal ids would get the same share.
  if (new Set([0, ...places]).size <= places.length) {
    throw invalidArgument('a witness has the id 0 or that of another one: start it anew');
  }
  const { key, secrets } = (await calculate('deal', { needed, places }))!;
  const threshold = writeThresholdKey(key);
  const files = witnesses.map((witness, i): string => {
    const file: ShareFile = { witness: witness.text, threshold, secret: toBase64url(secrets[i]!) };
    return `${JSON.stringify(file)}\n`;
  });
  return { key: threshold, files };
}

/** Returns the secret of a share file. Errors: `invalid-argument` if it is damaged or belongs to another witness. */
export async function readShare(file: string, own: VerifierKey): Promise<Bytes> {
  const { witness, threshold, secret } = parseShareFile(file);
  if (witness !== own.text) {
    throw invalidArgument(`this share is for the witness ${witness}, and this one is ${own.text}`);
  }
  const key = parseThresholdKey(threshold);
  const bytes = fromBase64url(secret) ?? EMPTY;
  const signature = await calculate('sign', { secret: bytes, text: THRESHOLD });
  if (signature && (await verifyAt(own.id, key, joinSignatures(THRESHOLD, [signature])))) {
    return bytes;
  }
  throw invalidArgument('this share does not belong to its threshold key: copy the file again');
}

function parseShareFile(file: string): ShareFile {
  try {
    const { witness, threshold, secret } = JSON.parse(file) as ShareFile;
    if ([witness, threshold, secret].every((one) => typeof one === 'string')) {
      return { witness, threshold, secret };
    }
  } catch {
    // Reported below.
  }
  throw invalidArgument('this is no share: name a file that holdfast witness deal has written');
}

/** Signs the claims of a certificate with the secret of a share. */
export async function signShare(certificate: string, secret: Bytes): Promise<string> {
  const signed = signedText(certificate, THRESHOLD);
  return joinSignatures(signed, [(await calculate('sign', { secret, text: signed }))!]);
}

/** Verifies the signature after the last dot against the public key at `place`: a witness's id, or 0 for the group. */
async function verifyAt(place: number, key: ThresholdKey, signed: string): Promise<boolean> {
  const end = signed.lastIndexOf('.');
  const signature = fromBase64url(signed.slice(end + 1));
  if (!signature) return false;
  const input = { key: key.coefficients, place, text: signed.slice(0, end), signature };
  return (await calculate('verify', input)) === true;
}

/** Gets certificates from witnesses, and checks each certificate once. */
export class ThresholdCertifier {
  readonly #key: ThresholdKey;
  readonly #checked = new Map<string, boolean | Promise<boolean>>();

  /** Errors: `invalid-argument` if the key was dealt for a different quorum size. */
  constructor(key: ThresholdKey, needed: number) {
    if (key.needed !== needed) {
      const text = `the threshold key needs ${key.needed} witnesses, and the policy ${needed}: make another with holdfast witness deal`;
      throw invalidArgument(text);
    }
    this.#key = key;
  }

  /** Errors: those of `askWitnesses`, which names the witnesses whose shares are wrong. */
  async certify(sealed: string, policy: Policy, options: AskOptions): Promise<string> {
    // Verifying the combined signature is faster than verifying each share, so shares are verified only if it fails.
    const certificate = await this.#combine(sealed, policy, options);
    if (await this.check(certificate)) return certificate;
    return await this.#combine(sealed, policy, { ...options, areChecked: true });
  }

  async #combine(
    sealed: string,
    policy: Policy,
    { areChecked = false, ...options }: AskOptions & { readonly areChecked?: boolean },
  ): Promise<string> {
    const signed = signedText(sealed, THRESHOLD);
    const shares = await askWitnesses(
      policy,
      async ({ key: { id: place } }, post): Promise<Share> => {
        const answer = await post('sign-share', sealed);
        const bytes =
          answer.startsWith(`${signed}.`) && fromBase64url(answer.slice(signed.length + 1));
        if (bytes && (!areChecked || (await verifyAt(place, this.#key, answer)))) {
          return { place, bytes };
        }
        throw new HoldfastError('proof-invalid', 'its share does not hold');
      },
      options,
    );
    return joinSignatures(signed, [(await calculate('combine', { shares })) ?? EMPTY]);
  }

  /** Resolves with whether a certificate is valid, and caches the result for `holds`. Errors: `resource-exhausted`. */
  async check(certificate: string): Promise<boolean> {
    const known = this.#checked.get(certificate);
    if (known !== undefined) return await known;
    const checking = verifyAt(0, this.#key, certificate);
    this.#remember(certificate, checking);
    try {
      const holds = await checking;
      this.#remember(certificate, holds);
      return holds;
    } catch (error) {
      this.#checked.delete(certificate);
      throw error;
    }
  }

  #remember(certificate: string, result: boolean | Promise<boolean>): void {
    this.#checked.set(certificate, result);
    if (this.#checked.size > CHECKED_MAX) {
      this.#checked.delete(this.#checked.keys().next().value!);
    }
  }

  /** Returns the result that `check` has cached, for guards, which verify seals synchronously. */
  readonly holds = (signed: Bytes, signature: Bytes): boolean => {
    const result = this.#checked.get(joinSignatures(text(signed), [signature]));
    if (typeof result === 'boolean') return result;
    throw invalidArgument('before `verifySeal`, wait for `keys.ready(sealed)`');
  };
}
