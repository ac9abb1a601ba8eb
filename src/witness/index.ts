/** `holdfast/witness`: locks and file metadata that stay safe while some servers lie. */
import { openEngine } from '../engine/open.ts';
import { invalidArgument } from '../model/errors.ts';
import { checkOptions, type OptionNames } from '../model/options.ts';
import { CertifiedLog, type LogOptions } from './log.ts';

export type { Witnesses } from '../model/certification.ts';
export { type CertifiedFiles, certifyFiles } from './directory-state.ts';
export { openWitnesses, type WitnessesOptions } from './group.ts';
export type { CertifiedLog, LogOptions } from './log.ts';
export { type ProvenEntry, verifyProof } from './verify.ts';

const LOG_OPTIONS: OptionNames<LogOptions> = {
  name: 'string',
  timeout: true,
  fetch: 'function',
  clock: true,
};

/** Opens a log in a directory of its own. Errors: `unsupported` if the directory was copied or restored. */
export async function openLog(
  place: string | URL,
  options: LogOptions = {},
): Promise<CertifiedLog> {
  checkOptions(options, LOG_OPTIONS);
  if (/^(?!file:|memory:)[a-z][a-z0-9+]+:/i.test(`${place}`)) {
    throw invalidArgument(
      'openLog: give a directory, because other users of a database could read the key of the log',
    );
  }
  return await CertifiedLog.open(await openEngine(place), options);
}
