/**
 * What all guards share, for those who write their own. Each guard is an entry point of its own beside this file, and
 * needs no registration here.
 */
export type { GrantData, LockKind } from '../model/grant.ts';
export {
  isSealed,
  type SealClaims,
  type SealExpectation,
  type SealedToken,
} from '../model/seal.ts';
export { type PublicSealKey, readSealKeys, SEAL_KEYS_PATH } from '../model/seal-keys.ts';
export {
  admit,
  NO_MARK,
  refusalText,
  type TokenRule,
  type Verdict,
} from './fence.ts';
export type {
  AdmissionEvent,
  GuardOptions,
  RefusalEvent,
  SealRule,
} from './grants/guard-options.ts';
export type { GrantWithOptions, PresentedGrant } from './grants/presented-grant.ts';
export type { VerifiedGrant } from './grants/verified-grant.ts';
export type { Mark } from './marks/mark.ts';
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
