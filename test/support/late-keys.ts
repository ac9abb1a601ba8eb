/** Signing keys that are available only after a guard has fetched them, as after a key rotation. */
import type { SignedTokenRule } from '../../packages/holdfast/src/guard/grants/guard-options.ts';
import {
  type SigningKeySet,
  signingKeySet,
} from '../../packages/holdfast/src/guard/signed-tokens/signed-token.ts';

export interface LateKeys {
  readonly keys: SignedTokenRule['keys'];
  /** How often a guard fetched the keys. */
  asked(): number;
}

export function lateKeys(behind: SigningKeySet): LateKeys {
  let available = signingKeySet([]).verifiers;
  let asked = 0;
  const keys = {
    signer: undefined,
    get verifiers() {
      return available;
    },
    async ready() {
      asked++;
      await Promise.resolve();
      available = behind.verifiers;
    },
  };
  return { keys, asked: () => asked };
}
