/** `holdfast/guard/seals`: the keys with which a guard checks sealed tokens. See docs/guides/sealed-tokens.md. */

export { type PublicSealKey, readSealKeys } from '../../model/seal-keys.ts';
export type { SealRule } from '../grants/guard-options.ts';
export {
  type FetchedSealKeys,
  type FetchSealKeysOptions,
  fetchSealKeys,
} from './fetched-seal-keys.ts';
export { type SealKeySet, sealKeySet } from './seal.ts';
