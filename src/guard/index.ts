/** The types that all guards share, and the keys for sealed tokens. Each guard is an entry point of its own. */
export type { GrantData, LockKind } from '../model/grant.ts';
export {
  isSealed,
  type SealClaims,
  type SealExpectation,
  type SealedToken,
} from '../model/seal.ts';
export { type PublicSealKey, readSealKeys, SEAL_KEYS_PATH } from '../model/seal-keys.ts';
export type { TokenRule } from './fence.ts';
export type {
  AdmissionEvent,
  GuardOptions,
  RefusalEvent,
  SealRule,
} from './grants/guard-options.ts';
export type { PresentedGrant } from './grants/presented-grant.ts';
export type { EnterOptions, Guard } from './guard.ts';
export {
  type FetchedSealKeys,
  type FetchSealKeysOptions,
  fetchSealKeys,
} from './seals/fetched-seal-keys.ts';
export {
  generateSealKey,
  type SealKey,
  type SealKeySet,
  type SealVerifier,
  sealKeySet,
  sealToken,
  verifySeal,
} from './seals/seal.ts';
