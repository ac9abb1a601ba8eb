/**
 * A file metadata log. Entry n is the trie's root after commit n, and the cosigned checkpoint of
 * size n certifies that commit. Appending only requires the last entry's proof, so we don't keep
 * older entries.
 */

import { HoldfastError } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import { EMPTY, parseObject, text, utf8 } from 'holdfast/internal';
import { parseProofFile, writeCheckpointText, writeProofFile } from '../checkpoint.ts';
import type { Signed } from '../note.ts';
import { type FilesLine, type Policy, requiredSigners, verifyCheckpoint } from '../policy.ts';
import { appendLeaf, hashLeaf, isIncluded, type LastLeaf } from '../tree.ts';
import { hashJson, readProof, type Trie } from './trie.ts';

/** A certified commit. Number 0 stands for the start of the log, before any commits. */
export interface Head {
  readonly number: number;
  readonly root: string;
  /** The commit's proof file (c2sp.org/tlog-proof), or an empty string for number 0. */
  readonly text: string;
  readonly last?: LastLeaf;
  readonly cosignatures: readonly Signed[];
}

export interface State {
  readonly head: Head;
  readonly trie: Trie;
}

/** Returns the `files` line that defines a log in a policy file. */
export function writeFilesLine(line: Omit<FilesLine, 'id'>, policy: Policy): string {
  return `files ${line.key.text} ${line.lock} ${line.generation} ${line.root} ${computeId(line, policy)}`;
}

/**
 * Returns the generation number for a log's successor. The number grows with the commits that the
 * successor includes, so a witness can tell if it leaves one out.
 */
export function nextGeneration(generation: number, commits: number): number {
  return generation + commits + 1;
}

/**
 * Computes an ID that ties a log to its witnesses. Replacing a witness requires a new log, because
 * the new witness doesn't know how its predecessor voted.
 */
function computeId({ key, lock, generation, root }: Omit<FilesLine, 'id'>, policy: Policy): string {
  const witnesses = policy.witnesses.map((witness) => witness.key.text).sort();
  return hashJson([key.text, lock, generation, root, witnesses, requiredSigners(policy)]).slice(
    0,
    22,
  );
}

export class MetadataLog {
  readonly policy: Policy;
  readonly line: FilesLine;
  /**
   * The first line of this log's checkpoints. A successor log keeps the name but gets a new origin.
   */
  readonly origin: string;
  #lastRead: Head | undefined;

  private constructor(policy: Policy, line: FilesLine) {
    this.policy = policy;
    this.line = line;
    this.origin = `${line.key.name}/${line.id}`;
  }

  /**
   * Finds a log by its name or origin. You can omit `name` if the policy only has one log. Throws
   * `invalid-argument` unless exactly one log matches and its ID fits the policy's witnesses.
   */
  static find(policy: Policy, name?: string): MetadataLog {
    const [log, another] = policy.files
      .map((line) => new MetadataLog(policy, line))
      .filter(({ line, origin }) => [undefined, line.key.name, origin].includes(name));
    if (!log)
      throw invalidArgument(
        `The policy has no "files" line for ${name ?? 'any log'}. Generate one with "holdfast witness sequencer start".`,
      );
    if (another)
      throw invalidArgument(
        'The policy has several "files" lines. Choose a log with the `log` option or --log.',
      );
    if (log.line.id === computeId(log.line, policy)) return log;
    throw invalidArgument(
      `The witnesses or the "files" line for ${log.line.key.name} changed. Generate a new line with "holdfast witness sequencer continue".`,
    );
  }

  /** Parses a head and verifies its signatures. Throws `invalid-proof` or `invalid-argument`. */
  readHead(given: unknown): Head {
    if (typeof given !== 'string')
      throw new HoldfastError('invalid-proof', 'This is not a file metadata proof.');
    if (given === '') return { number: 0, root: this.line.root, text: '', cosignatures: [] };
    if (given === this.#lastRead?.text) return this.#lastRead;
    const { extra = EMPTY, index, hashes, checkpoint } = parseProofFile(given);
    const { origin, size, note } = checkpoint;
    if (origin !== this.origin)
      throw new HoldfastError(
        'invalid-proof',
        `This checkpoint doesn't belong to the log ${this.origin}.`,
      );
    const signed = verifyCheckpoint(checkpoint, this.line.key, this.policy);
    const last = { leaf: hashLeaf(extra), index, hashes };
    if (index !== size - 1 || !isIncluded(last.leaf, index, checkpoint, hashes)) {
      throw new HoldfastError(
        'invalid-proof',
        `The root in this proof is not the root of commit ${size}.`,
      );
    }
    const root = text(extra);
    // Drop unknown signatures. Otherwise, an attacker could pad a head until it's too long to
    // forward.
    const lines = signed.map(({ line }) => line);
    const written = writeHead({ root, last, checkpoint: note.text }, lines);
    this.#lastRead = { number: size, root, last, text: written, cosignatures: signed.slice(1) };
    return this.#lastRead;
  }

  /**
   * Parses JSON containing a `head` and a `proof`. The state is certified, but may be outdated.
   * Throws the same errors as `readHead`.
   */
  readState(json: string): State {
    const given = parseObject(json);
    const head = this.readHead(given?.head);
    return { head, trie: readProof(given?.proof, head.root) };
  }

  /** Returns the `files` line's fields for a successor log that starts from the given head. */
  draftSuccessor({ root, number }: Head): Omit<FilesLine, 'id'> {
    const { key, lock, generation } = this.line;
    return { key, lock, root, generation: nextGeneration(generation, number) };
  }

  draftHead(previous: Head, root: string): DraftHead {
    const { last, tree } = appendLeaf(previous.last, hashLeaf(root));
    return { root, last, checkpoint: writeCheckpointText(this.origin, tree) };
  }
}

export interface DraftHead {
  readonly root: string;
  readonly last: LastLeaf;
  /** The checkpoint text that the sequencer and the witnesses sign. */
  readonly checkpoint: string;
}

export function writeHead(
  { root, last, checkpoint }: DraftHead,
  signatures: readonly string[],
): string {
  return writeProofFile({ ...last, extra: utf8(root) }, [checkpoint, ...signatures, ''].join('\n'));
}
