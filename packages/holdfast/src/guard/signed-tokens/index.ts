/** `holdfast/guard/signed-tokens`: the keys with which a guard checks signed tokens. See docs/guides/signed-tokens.md. */

export { type PublicSigningKey, readSigningKeys } from '../../model/signing-keys.ts';
export type { SignedTokenRule } from '../grants/guard-options.ts';
export {
  type FetchedSigningKeys,
  type FetchSigningKeysOptions,
  fetchSigningKeys,
} from './fetched-signing-keys.ts';
export { type SigningKeySet, signingKeySet } from './signed-token.ts';
