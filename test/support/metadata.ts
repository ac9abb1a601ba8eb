/** Builds file metadata logs for tests, and proposals from a sequencer that ignores the rules. */

import {
  type Commit,
  listUpdates,
  type Writer,
} from '../../packages/byzantine/src/metadata/commit.ts';
import {
  type DraftHead,
  type MetadataLog,
  type State,
  writeFilesLine,
} from '../../packages/byzantine/src/metadata/log.ts';
import {
  hashTrie,
  type Trie,
  type Update,
  update,
  writeProof,
} from '../../packages/byzantine/src/metadata/trie.ts';
import type { Proposal } from '../../packages/byzantine/src/metadata/witnessing.ts';
import { type SignerKey, signNote, type VerifierKey } from '../../packages/byzantine/src/note.ts';
import { parsePolicy } from '../../packages/byzantine/src/policy.ts';

/** Builds an entry for a group's `lines` option. Each file's lock is named `orders/{name}`. */
export function filesLine(
  key: VerifierKey,
  witnesses: readonly VerifierKey[],
  trie: Trie = null,
): string {
  const needed = witnesses.length - Math.floor((witnesses.length - 1) / 3);
  const lines = [
    ...witnesses.map(({ name, text }) => `witness ${name} ${text}`),
    `group all ${needed} ${witnesses.map(({ name }) => name).join(' ')}`,
    'quorum all',
  ];
  return writeFilesLine(
    { key, lock: 'orders/{name}', generation: 1, root: hashTrie(trie) },
    parsePolicy(lines.join('\n')),
  );
}

export interface Attempt {
  readonly state: State;
  readonly commit: Commit;
  readonly writer: Writer;
  /** The updates that the sequencer actually applies. Defaults to the ones in the commit. */
  readonly updates?: readonly Update[];
}

export function propose(
  log: MetadataLog,
  key: SignerKey,
  { state, commit, writer, updates = listUpdates(commit, writer) }: Attempt,
): { proposal: Proposal; draft: DraftHead; trie: Trie } {
  const trie = update(state.trie, updates);
  const draft = log.draftHead(state.head, hashTrie(trie));
  const signature = signNote(draft.checkpoint, key);
  return {
    proposal: { head: state.head.text, proof: writeProof(state.trie), commit, signature },
    draft,
    trie,
  };
}
