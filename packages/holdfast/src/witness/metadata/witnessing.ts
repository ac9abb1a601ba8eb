/**
 * Both sides of the two requests to witnesses. With `sign-commit` they check a commit and cosign it. With `head` they
 * store and return the newest certified commit. Two quorums share an honest witness, so a reader finds every head that
 * a quorum has stored.
 */
import { sign, verify } from 'node:crypto';
import { fromBase64url, toBase64url } from '../../base/base64url.ts';
import { type Bytes, EMPTY, utf8 } from '../../base/bytes.ts';
import { systemRandom } from '../../base/node/system.ts';
import { parseObject } from '../../base/text.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { type AskOptions, askWitnesses, type Post } from '../ask.ts';
import { parseCheckpoint, parseProofFile } from '../checkpoint.ts';
import { parseNote, type SignerKey, type VerifierKey, verifyNote } from '../note.ts';
import type { KnownWitness } from '../policy.ts';
import { put, unchanged } from '../signer-store.ts';
import type { Witness } from '../witness.ts';
import { admitCommit, type Commit, readCommit } from './commit.ts';
import { type DraftHead, type Head, MetadataLog, writeHead } from './log.ts';
import { hashJson, hashTrie, type Proof, update } from './trie.ts';

export interface Proposal {
  /** The state before the commit. A witness that has missed commits needs nothing else. */
  readonly head: string;
  readonly proof: Proof;
  readonly commit: Commit;
  /** The keeper's signature line for the new checkpoint. Without it, a stranger could split the votes. */
  readonly signature: string;
}

/** Errors: those of `askWitnesses`. */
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

/** The witness computes the new root itself, and signs one checkpoint for each number. */
export async function answerSignCommit(witness: Witness, request: string): Promise<string> {
  const proposal = parseObject(request);
  const signed = await readCommit(proposal?.commit, witness.votes.certificates);
  const log = MetadataLog.find(witness.policy, signed.commit.origin);
  const state = log.readState(request);
  const draft = log.draftHead(
    state.head,
    hashTrie(update(state.trie, admitCommit(log, state, signed))),
  );
  const line = checkSignature(draft, proposal?.signature, log.line.key);
  const next = parseCheckpoint(`${draft.checkpoint}\n${line}\n`);
  return await witness.signCheckpoint(next, line, (stored) => {
    const last = stored && parseCheckpoint(stored);
    if (!last || last.size < next.size || last.note.text === draft.checkpoint) return;
    throw new HoldfastError('stale', `it has signed another commit, with the number ${last.size}`);
  });
}

function checkSignature({ checkpoint }: DraftHead, line: unknown, key: VerifierKey): string {
  // Further lines could change the text of the note.
  const isLine = typeof line === 'string' && /^.+$/.test(line);
  if (isLine && verifyNote(parseNote(`${checkpoint}\n${line}\n`), [key]).length > 0) return line;
  throw new HoldfastError('proof-invalid', `${key.name} has not signed this commit`);
}

/** Returns the heads of a quorum, the newest first. None is older than `offered`. Errors: those of `askWitnesses`. */
export async function exchangeHeads(
  log: MetadataLog,
  options: AskOptions,
  offered?: Head,
): Promise<Head[]> {
  // Answers sign the request, so the nonce keeps the network from replaying old ones.
  const request = JSON.stringify({
    origin: log.origin,
    nonce: toBase64url(systemRandom.bytes(16)),
    head: offered?.text,
  });
  const ask = async ({ key }: KnownWitness, post: Post): Promise<Head> => {
    const answer = parseObject(await post('head', request));
    const signature = fromBase64url(`${answer?.signature}`) ?? EMPTY;
    const head =
      verify(null, signedBytes(request, answer?.head), key.key, signature) &&
      log.readHead(answer?.head);
    if (head && head.number >= (offered?.number ?? 0)) return head;
    throw new HoldfastError('proof-invalid', 'its answer is old or not signed');
  };
  return (await askWitnesses(log.policy, ask, options)).toSorted((a, b) => b.number - a.number);
}

/** Also answers for a log that has ended, because its successor starts from its last head. */
export async function answerHead({ policy, store }: Witness, request: string): Promise<string> {
  const { origin, head } = parseObject(request) ?? {};
  if (typeof origin !== 'string')
    throw invalidArgument('this is not a request for the head of a log');
  const key = `witness/head/${hashJson(origin)}`;
  let newest = '';
  await store.change(async () => {
    const stored = await store.get(key);
    newest = stored?.value ?? '';
    if (!head || head === newest) return undefined;
    const offered = MetadataLog.find(policy, origin).readHead(head);
    if (stored && parseProofFile(newest).checkpoint.size >= offered.number) return undefined;
    newest = offered.text;
    return { expect: [unchanged(key, stored)], changes: [put(key, newest)] };
  });
  return writeHeadAnswer(request, newest, store.key);
}

export function writeHeadAnswer(request: string, head: string, { secret }: SignerKey): string {
  return JSON.stringify({
    head,
    signature: toBase64url(sign(null, signedBytes(request, head), secret)),
  });
}

function signedBytes(request: string, head: unknown): Bytes {
  return utf8(`holdfast-head/v1\n${hashJson([request, head])}`);
}
