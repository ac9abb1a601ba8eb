/** `holdfast/witness`: locks and file metadata that stay safe while some servers lie. */
export type { Witnesses } from '../model/certification.ts';
export { openWitnesses, type WitnessesOptions } from './group.ts';
export type { FileMetadata } from './metadata/commit.ts';
export {
  type CertifiedFiles,
  guardMetadata,
  type MetadataGuard,
  type MetadataOptions,
} from './metadata/guard.ts';
