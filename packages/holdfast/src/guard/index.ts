/** The types that all guards share, and the keys for sealed tokens. Each guard is an entry point of its own. */
export type { GrantData, HeldGrant, LockKind } from '../model/grant.ts';
export type {
  SealClaims,
  SealExpectation,
  SealedToken,
} from '../model/seal.ts';
export { type PublicSealKey, readSealKeys } from '../model/seal-keys.ts';
export type { TokenRule } from './fence.ts';
export type {
  AdmissionEvent,
  GuardOptions,
  LockClient,
  RefusalEvent,
  SealRule,
} from './grants/guard-options.ts';
export type { GrantCarrier, PresentedGrant } from './grants/presented-grant.ts';
export type { EnterOptions, Guard } from './guard.ts';
export {
  type FetchedSealKeys,
  type FetchSealKeysOptions,
  fetchSealKeys,
} from './seals/fetched-seal-keys.ts';
export {
  type SealKeySet,
  sealKeySet,
  verifySeal,
} from './seals/seal.ts';
