/** Checks proof files offline. */
import { type Bytes, text, utf8 } from '../base/bytes.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { parseProofFile } from './checkpoint.ts';
import { entryOfFile, isFileProof } from './directory-state.ts';
import { parsePolicy, verifyCheckpoint } from './policy.ts';
import { hashLeaf, isIncluded } from './tree.ts';

export interface ProvenEntry {
  /** The name of the log, and the place of the entry in it. */
  readonly log: string;
  readonly index: number;
  /** The number of entries that the witnesses have signed. */
  readonly size: number;
  readonly entry: string;
  /** The name of the file, if the entry is the state of a directory. */
  readonly file?: string;
  readonly witnesses: readonly { readonly name: string; readonly atSeconds: number }[];
}

/**
 * Checks that a log contains an entry, and that the log and enough witnesses of the policy have signed that. `content` is
 * the entry, or the content of a file of a certified directory; without it, the entry must be in the proof. Errors:
 * `proof-invalid`, `invalid-argument`.
 */
export function verifyProof(proof: string, policy: string, content?: Bytes): ProvenEntry {
  const { extra, index, hashes, checkpoint } = parseProofFile(proof);
  const { origin: log, size } = checkpoint;
  const signed = verifyCheckpoint(checkpoint, parsePolicy(policy));
  const { entry, ...file } = findEntry(extra, content);
  if (!isIncluded(hashLeaf(entry), index, checkpoint, hashes)) {
    const why = `entry ${index} of ${log} is another one: this is not the content that was certified`;
    throw new HoldfastError('proof-invalid', why);
  }
  const witnesses = signed.map(({ by, atSeconds = 0 }) => ({ name: by.name, atSeconds }));
  return { log, index, size, ...file, entry: text(entry), witnesses };
}

function findEntry(
  extra: Bytes | undefined,
  content: Bytes | undefined,
): { readonly entry: Bytes; readonly file?: string } {
  const isFile = extra !== undefined && isFileProof(extra);
  if (isFile && content) {
    const { file, entry } = entryOfFile(extra, content);
    return { file, entry: utf8(entry) };
  }
  const entry = content ?? (isFile ? undefined : extra);
  if (entry) return { entry };
  throw invalidArgument('the content that the proof is about is needed, too');
}
