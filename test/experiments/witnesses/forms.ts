/** Both forms of certificates, as a holder makes them of what it has got from witnesses. */
import { fromBase64url } from '../../../src/base/base64url.ts';
import { type Bytes, EMPTY } from '../../../src/base/bytes.ts';
import type { SealRule } from '../../../src/guard/grants/guard-options.ts';
import { certificateKeys, joinSignatures, signatureOf } from '../../../src/witness/certificate.ts';
import { type WitnessGroup, witnessGroup } from '../../../src/witness/group.ts';
import type { VerifierKey } from '../../../src/witness/note.ts';
import { parsePolicy } from '../../../src/witness/policy.ts';
import { calculate, type Share } from '../../../src/witness/threshold/curve-thread.ts';
import {
  dealShares,
  readShare,
  THRESHOLD,
  ThresholdCertifier,
} from '../../../src/witness/threshold/threshold.ts';
import { parseThresholdKey } from '../../../src/witness/threshold/threshold-key.ts';

type Keys = SealRule['keys'];
type Signatures = ReadonlyMap<VerifierKey, Bytes>;

export interface Form {
  readonly name: string;
  readonly keyId: string;
  /** What a witness is asked for. */
  readonly path: string;
  readonly holder: WitnessGroup;
  readonly guard: Keys;
  /** Those of a guard for which 2f signatures are enough. */
  readonly weakGuard: Keys;
  /** Returns the signature in an answer if it is valid. */
  read(answer: string, signed: string, by: VerifierKey): Promise<Bytes | undefined>;
  /** Makes a certificate of valid signatures. */
  join(signed: string, signatures: Signatures): Promise<string>;
  /** Makes one for the weak guard, with signatures of the same witnesses. */
  joinWeak(signed: string, signatures: Signatures): Promise<string>;
}

/** `policy` has no threshold key. */
export function listForm(policy: string, keys: readonly VerifierKey[], liars: number): Form {
  const join: Form['join'] = async (signed, signatures) =>
    joinSignatures(signed, [...signatures.values()]);
  return {
    name: 'list',
    keyId: 'witnesses',
    path: 'sign-token',
    join,
    joinWeak: join,
    holder: witnessGroup(policy, { timeout: '30s' }),
    guard: witnessGroup(policy),
    weakGuard: certificateKeys(keys, 2 * liars),
    read: async (answer, signed, by) => signatureOf(answer, signed, by),
  };
}

/** `policy` has a threshold key. For the weak guard, the same witnesses have shares of another one. */
export async function thresholdForm(
  policy: string,
  keys: readonly VerifierKey[],
  liars: number,
): Promise<Form> {
  const { coefficients } = parsePolicy(policy).threshold!;
  const weak = await dealShares(keys, 2 * liars);
  const weakSecrets = new Map<VerifierKey, Bytes>();
  for (const [i, key] of keys.entries()) weakSecrets.set(key, await readShare(weak.files[i]!, key));
  const certifier = new ThresholdCertifier(parseThresholdKey(weak.key), 2 * liars);
  const combine = async (signed: string, shares: readonly Share[]): Promise<string> =>
    joinSignatures(signed, [(await calculate('combine', { shares })) ?? EMPTY]);
  return {
    name: 'one signature',
    keyId: THRESHOLD,
    path: 'sign-share',
    holder: witnessGroup(policy, { timeout: '30s' }),
    guard: witnessGroup(policy),
    weakGuard: {
      signer: undefined,
      verifiers: new Map([[THRESHOLD, certifier.holds]]),
      ready: async (sealed) => void (await certifier.check(sealed)),
    },
    async read(answer, signed, { id: place }) {
      const signature = fromBase64url(answer.slice(signed.length + 1));
      if (!signature || !answer.startsWith(`${signed}.`)) return undefined;
      const input = { key: coefficients, place, text: signed, signature };
      return (await calculate('verify', input)) ? signature : undefined;
    },
    join: (signed, signatures) =>
      combine(
        signed,
        [...signatures].map(([{ id: place }, bytes]) => ({ place, bytes })),
      ),
    async joinWeak(signed, signatures) {
      const shares = [...signatures.keys()].map(async (key) => {
        const bytes = await calculate('sign', { secret: weakSecrets.get(key)!, text: signed });
        return { place: key.id, bytes: bytes! };
      });
      return await combine(signed, await Promise.all(shares));
    },
  };
}
