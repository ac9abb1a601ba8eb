/**
 * `holdfast/guard/signed-tokens`: the keys that a guard uses to verify signed tokens. See
 * docs/guides/signed-tokens.md.
 */

export { type PublicSigningKey, readSigningKeys } from '../../model/signing-keys.ts';
export type { SignedTokenRule } from '../grants/guard-options.ts';
export {
  type FetchedSigningKeys,
  type FetchSigningKeysOptions,
  fetchSigningKeys,
} from './fetched-signing-keys.ts';
export { type SigningKeySet, signingKeySet } from './signed-token.ts';
