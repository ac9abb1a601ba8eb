/** `@holdfast/byzantine`: locks and file metadata that stay safe even if some servers are Byzantine. */
import { type CommandLine, checkPackageVersion } from 'holdfast/internal';

export { openWitnesses, type WitnessesOptions } from './group.ts';
export type { FileMetadata } from './metadata/file-metadata.ts';
export {
  type CertifiedFiles,
  guardMetadata,
  type MetadataGuard,
  type MetadataOptions,
} from './metadata/guard.ts';

const VERSION = '1.0.0-rc.5';

checkPackageVersion('@holdfast/byzantine', VERSION);

/** The `holdfast witness` commands, which the `holdfast` CLI loads on demand. @internal */
export const commandLine: CommandLine = {
  loadWitness: () => import('./cli/witness.ts'),
};
