/**
 * The client and server sides of the requests that certify commits. `sign-commit` asks a witness to
 * check and cosign a commit, and `head` asks it to store and return the latest certified commit.
 *
 * Any two quorums share an honest witness, so a reader finds every head that a quorum has stored.
 * For the same reason, a reader learns that a log was replaced once its successor has a commit.
 */
import { sign, verify } from 'node:crypto';
import { HoldfastError } from 'holdfast';
import { invalidArgument, systemRandom } from 'holdfast/backend';
import { type Bytes, EMPTY, parseObject, utf8 } from 'holdfast/internal';
import { type AskOptions, askWitnesses, type Post } from '../ask.ts';
import { fromBase64url, toBase64url } from '../base64.ts';
import { parseCheckpoint } from '../checkpoint.ts';
import { parseNote, type SignerKey, type VerifierKey, verifyNote } from '../note.ts';
import type { KnownWitness } from '../policy.ts';
import type { Witness } from '../witness.ts';
import { acceptCommit, type Commit, parseCommit } from './commit.ts';
import { type DraftHead, type Head, type MetadataLog, writeHead } from './log.ts';
import { headKey } from './replica.ts';
import { hashJson, hashTrie, type Proof, update } from './trie.ts';

export interface Proposal {
  /**
   * The log's head before this commit. A witness that missed earlier commits can't vote until it
   * also has their leaves.
   */
  readonly head: string;
  readonly proof: Proof;
  readonly commit: Commit;
  /**
   * The sequencer's signature line for the new checkpoint. Without it, anyone could split the vote.
   */
  readonly signature: string;
}

/** Asks a quorum to cosign a commit. Throws the same errors as `askWitnesses`. */
export async function certifyCommit(
  log: MetadataLog,
  { proposal, draft }: { readonly proposal: Proposal; readonly draft: DraftHead },
  options: AskOptions,
): Promise<Head> {
  const request = JSON.stringify(proposal);
  const ask = async ({ key }: KnownWitness, post: Post) =>
    checkSignature(draft, await post('sign-commit', request), key);
  const lines = await askWitnesses(log.policy, ask, options);
  return log.readHead(writeHead(draft, [proposal.signature, ...lines]));
}

/**
 * Checks and cosigns a proposed commit. The witness computes the new root itself, and only signs
 * one checkpoint for each commit number.
 */
export async function handleSignCommit(witness: Witness, request: string): Promise<string> {
  const proposal = parseObject(request);
  const signed = parseCommit(proposal?.commit);
  const replica = witness.replicaOf(signed.commit.origin);
  const { log } = replica;
  const state = log.readState(request);
  const updates = acceptCommit(log, state, signed);
  const trie = update(state.trie, updates);
  const draft = log.draftHead(state.head, hashTrie(trie));
  const line = checkSignature(draft, proposal?.signature, log.line.key);
  const next = parseCheckpoint(`${draft.checkpoint}\n${line}\n`);
  const ensureFollows = (stored: string | undefined): void => {
    const last = stored && parseCheckpoint(stored);
    if (!last || last.size < next.size || last.note.text === draft.checkpoint) return;
    throw new HoldfastError(
      'stale-token',
      `This witness has already signed a different commit (number ${last.size}).`,
    );
  };
  return await replica.vote(
    { state, updates, trie },
    {
      verify: () => witness.votes.certificates.verify(signed.commit.certificate),
      sign: (changes) => witness.signCheckpoint(next, line, { ensureFollows, changes }),
    },
  );
}

function checkSignature({ checkpoint }: DraftHead, line: unknown, key: VerifierKey): string {
  // Only accept a single line, because extra lines could change which text the note covers.
  const isLine = typeof line === 'string' && /^.+$/.test(line);
  if (isLine && verifyNote(parseNote(`${checkpoint}\n${line}\n`), [key]).length > 0) return line;
  throw new HoldfastError('invalid-proof', `${key.name} hasn't signed this commit.`);
}

interface HeadOptions {
  readonly offered?: Head | undefined;
  /**
   * Accepts the head of a log that's been replaced. It's used to find where a successor log starts.
   */
  readonly mayHaveEnded?: boolean;
}

/**
 * Returns a quorum's heads, newest first. None is older than `offered`. Throws the same errors as
 * `askWitnesses`. Here, `stale-token` means that the log was replaced or is missing a commit from
 * its predecessor.
 */
export async function exchangeHeads(
  log: MetadataLog,
  options: AskOptions,
  { offered, mayHaveEnded }: HeadOptions = {},
): Promise<Head[]> {
  // Each witness's signature covers this request, so an attacker can't replay old responses or add
  // `mayHaveEnded`.
  const request = JSON.stringify({
    origin: log.origin,
    nonce: toBase64url(systemRandom.bytes(16)),
    head: offered?.text,
    mayHaveEnded,
  });
  const ask = async ({ key }: KnownWitness, post: Post): Promise<Head> => {
    const response = parseObject(await post('head', request));
    const signature = fromBase64url(`${response?.signature}`) ?? EMPTY;
    const head =
      verify(null, signedBytes(request, response?.head), key.key, signature) &&
      log.readHead(response?.head);
    if (head && head.number >= (offered?.number ?? 0)) return head;
    throw new HoldfastError('invalid-proof', "Its response is outdated or isn't signed.");
  };
  return (await askWitnesses(log.policy, ask, options)).toSorted((a, b) => b.number - a.number);
}

export async function handleHead(witness: Witness, request: string): Promise<string> {
  const { origin, head, mayHaveEnded } = parseObject(request) ?? {};
  if (typeof origin !== 'string')
    throw invalidArgument("This is not a valid request for a log's head.");
  if (mayHaveEnded !== true) {
    const replica = witness.replicaOf(origin);
    await (head ? replica.receive(replica.log.readHead(head), []) : replica.ensureCurrent());
  }
  const stored = await witness.store.get(headKey(origin));
  return writeHeadResponse(request, stored?.value ?? '', witness.key);
}

export function writeHeadResponse(request: string, head: string, { secret }: SignerKey): string {
  return JSON.stringify({
    head,
    signature: toBase64url(sign(null, signedBytes(request, head), secret)),
  });
}

function signedBytes(request: string, head: unknown): Bytes {
  return utf8(`holdfast-head/v1\n${hashJson([request, head])}`);
}
