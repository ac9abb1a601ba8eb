/**
 * The state of a guarded directory as one entry of a log: the root of a Merkle tree over its files. So a proof of one
 * file reveals neither the contents nor the names of the other files.
 */
import { createHash } from 'node:crypto';
import { type Bytes, text, toHex } from '../base/bytes.ts';
import type { FileState } from '../guard/file/index.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { parseHashes } from './checkpoint.ts';
import type { CertifiedLog } from './log.ts';
import { toBase64 } from './note.ts';
import { hashLeaf, inclusionProof, rootFromProof, type TreeHead, treeOf } from './tree.ts';

const VERSION = 'holdfast-directory/v1';

export interface CertifiedFiles {
  /** Signed by the log and the witnesses. */
  readonly checkpoint: string;
  /** Returns a proof file, which `holdfast verify` checks. Errors: `not-found`. */
  prove(name: string): Promise<string>;
}

/** The inclusion proof of one file in the tree of a directory state. */
interface FileProof {
  readonly file: string;
  readonly index: number;
  readonly files: number;
  readonly hashes: readonly string[];
}

/**
 * Adds the state of a directory (`await directory.state()`) to a log, and lets the witnesses of the policy sign it. Errors:
 * `unavailable`; the state is then in the log, and later checkpoints include it.
 */
export async function certifyFiles(
  log: CertifiedLog,
  files: readonly FileState[],
  policy: string,
): Promise<CertifiedFiles> {
  const { head, read } = await treeOf(files.map(hashFile));
  const place = await log.add([entryOf(head)]);
  const checkpoint = await log.certify(policy);
  return {
    checkpoint,
    async prove(name) {
      const index = files.findIndex((file) => file.name === name);
      if (index < 0) throw new HoldfastError('not-found', `there was no file ${name}`);
      const hashes = (await inclusionProof(index, files.length, read)).map(toBase64);
      const proof: FileProof = { file: name, index, files: files.length, hashes };
      return await log.prove(place, JSON.stringify(proof));
    },
  };
}

/** Returns the entry of the log that contains a file with this content. Errors: `invalid-argument`. */
export function entryOfFile(extra: Bytes, content: Bytes): { file: string; entry: string } {
  const { file, index, files: size, hashes } = parseFileProof(extra);
  const sha256 = toHex(createHash('sha256').update(content).digest());
  const leaf = hashFile({ name: file, sizeBytes: content.length, sha256 });
  const root = rootFromProof(leaf, { index, size }, parseHashes(hashes));
  if (root) return { file, entry: entryOf({ size, root }) };
  throw invalidArgument('the proof of this file is damaged');
}

export function isFileProof(extra: Bytes): boolean {
  return text(extra).startsWith('{"file":');
}

function parseFileProof(extra: Bytes): FileProof {
  try {
    const proof = JSON.parse(text(extra)) as FileProof;
    const { file, index, files, hashes } = proof;
    const areNumbers = [index, files].every(Number.isSafeInteger);
    const areTexts =
      Array.isArray(hashes) && [file, ...hashes].every((one) => typeof one === 'string');
    if (areNumbers && areTexts) return proof;
  } catch {
    // Reported below.
  }
  throw invalidArgument('the proof of this file is damaged');
}

function entryOf({ size, root }: TreeHead): string {
  return `${VERSION}\n${size}\n${toBase64(root)}\n`;
}

function hashFile({ name, sizeBytes, sha256 }: FileState): Bytes {
  return hashLeaf(JSON.stringify([name, sizeBytes, sha256]));
}
