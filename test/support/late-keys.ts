/** Seal keys that are available only after a guard has fetched them, as after a key rotation. */
import type { SealRule } from '../../packages/holdfast/src/guard/grants/guard-options.ts';
import { type SealKeySet, sealKeySet } from '../../packages/holdfast/src/guard/seals/seal.ts';

export interface LateKeys {
  readonly keys: SealRule['keys'];
  /** How often a guard fetched the keys. */
  asked(): number;
}

export function lateKeys(behind: SealKeySet): LateKeys {
  let available = sealKeySet([]).verifiers;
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
