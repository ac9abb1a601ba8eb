/**
 * The rules for a valid commit, which the holder, the sequencer, and every witness apply. The trie
 * has two kinds of leaves:
 *
 *   file/PATH   SIZE SHA256
 *   mark/LOCK   TOKEN GRANT-KEY DIGEST PREVIOUS, from the last commit under that lock
 *
 * A holder's signature covers the digest of the previous commit under its lock. As a result, a
 * commit is applied at most once, and never if another commit under that lock got there first.
 * Commits under different locks don't conflict.
 */

import { createHash } from 'node:crypto';
import { HoldfastError } from 'holdfast';
import { invalidArgument, systemRandom } from 'holdfast/backend';
import {
  type Bytes,
  type Certification,
  EMPTY,
  type LeaseClaims,
  lockOfPath,
  matchesLock,
  utf8,
} from 'holdfast/internal';
import { parseCertificate } from '../admission/certificates.ts';
import { fromBase64url, toBase64url } from '../base64.ts';
import type { FileMetadata } from './file-metadata.ts';
import type { MetadataLog, State } from './log.ts';
import { hashJson, listLeaves, lookUp, type Trie, type Update } from './trie.ts';

/** Limits on a commit's size, so that the commit and its proof fit in one request and one write. */
export const CHANGES_MAX = 32;
const PATH_BYTES_MAX = 512;
const FILE = 'file/';

export interface Commit {
  readonly origin: string;
  /**
   * The digest of the previous commit under the same lock, or an empty string if there isn't one.
   */
  readonly previous: string;
  /**
   * A random value, so that the proof of an earlier, identical commit can't acknowledge this one.
   */
  readonly nonce: string;
  /**
   * Each changed path with its new value. A commit without changes only fences off older holders.
   */
  readonly changes: readonly Update[];
  readonly certificate: string;
  readonly signature: string;
}

export type Writer = Pick<LeaseClaims, 'lock' | 'token' | 'key'>;

export function signCommit(
  { origin, previous, changes }: Pick<Commit, 'origin' | 'previous' | 'changes'>,
  grant: Pick<Certification, 'certificate' | 'sign'>,
): Commit {
  const commit = {
    origin,
    previous,
    nonce: toBase64url(systemRandom.bytes(16)),
    changes,
    certificate: grant.certificate,
  };
  return { ...commit, signature: toBase64url(grant.sign(signedBytes(commit))) };
}

export function hashCommit({
  origin,
  previous,
  nonce,
  changes,
  certificate,
}: Omit<Commit, 'signature'>): string {
  return hashJson([origin, previous, nonce, changes, certificate]);
}

function signedBytes(commit: Omit<Commit, 'signature'>): Bytes {
  return utf8(`holdfast-commit/v1\n${hashCommit(commit)}`);
}

/**
 * Parses a commit and checks that the grant's key signed it. The caller still has to verify the
 * certificate, but must ignore its expiration time, or a half-signed commit could never be
 * completed. The next holder's fence stops a stale commit. Throws `invalid-argument` or
 * `invalid-proof`.
 */
export function parseCommit(given: unknown): { commit: Commit; writer: Writer } {
  const { origin, previous, nonce, changes, certificate, signature } = (given ?? {}) as Commit;
  const areTexts = [origin, previous, nonce, certificate, signature].every(
    (one) => typeof one === 'string',
  );
  if (!areTexts || !Array.isArray(changes) || !changes.every(isChange)) {
    throw invalidArgument('This is not a signed commit.');
  }
  const commit = { origin, previous, nonce, changes, certificate, signature };
  const writer = parseCertificate(certificate);
  if (writer.isSigned(signedBytes(commit), fromBase64url(signature) ?? EMPTY))
    return { commit, writer };
  throw new HoldfastError('invalid-proof', "This commit wasn't signed with the grant's key.");
}

function isChange(change: unknown): boolean {
  const [path, value] = Array.isArray(change) && change.length === 2 ? change : [];
  return (
    typeof path === 'string' &&
    (value === null || (typeof value === 'string' && /^\d{1,15} [0-9a-f]{64}$/.test(value)))
  );
}

/**
 * Validates a commit and returns its trie updates. Throws `stale-token` or any error from
 * `checkPaths`.
 */
export function acceptCommit(
  log: MetadataLog,
  { trie }: State,
  { commit, writer }: { readonly commit: Commit; readonly writer: Writer },
): Update[] {
  const { origin, previous, changes } = commit;
  if (origin !== log.origin || previous !== readMark(trie, writer).digest) {
    throw new HoldfastError(
      'stale-token',
      `This commit doesn't follow the last commit under "${writer.lock}" in ${log.origin}.`,
    );
  }
  const paths = changes.map(([path]) => path);
  checkPaths(log, writer, paths);
  checkMark(trie, writer);
  return listUpdates(commit, writer);
}

/** Returns a commit's trie updates, starting with the lock's high-water mark. */
export function listUpdates(commit: Commit, writer: Writer): Update[] {
  const files = commit.changes.map(([path, value]): Update => [fileKey(path), value]);
  return [
    [markKey(writer), `${writer.token} ${writer.key} ${hashCommit(commit)} ${commit.previous}`],
    ...files,
  ];
}

/**
 * Checks that the writer's lock protects every path, and throws `wrong-lock` if it doesn't. Throws
 * `invalid-argument` if there are too many paths, or if one is malformed or repeated.
 */
export function checkPaths(
  { line }: MetadataLog,
  { lock }: Writer,
  paths: readonly string[],
): void {
  if (paths.length > CHANGES_MAX || new Set(paths.map(fileKey)).size < paths.length) {
    throw invalidArgument(
      `A commit can change at most ${CHANGES_MAX} files, and can't list the same file twice.`,
    );
  }
  const foreign = paths.find(
    (path) => lockOfPath({ lock: line.lock, kind: 'lock' }, path) !== lock,
  );
  if (foreign === undefined && matchesLock(line.lock, lock)) return;
  throw new HoldfastError(
    'wrong-lock',
    `Lock "${lock}" doesn't protect ${foreign ?? 'these files'}. The policy's lock pattern is "${line.lock}".`,
  );
}

/** Throws `stale-token` if another holder has written with the same token or a newer one. */
export function checkMark(trie: Trie, writer: Writer): void {
  const { token } = writer;
  const { token: mark, key } = readMark(trie, writer);
  if (token > mark || (token === mark && key === writer.key)) return;
  throw new HoldfastError(
    'stale-token',
    `Stale fencing token ${token}: this resource has already seen token ${mark} from a newer lock holder. Acquire the lock again before retrying.`,
    {
      token,
      mark,
    },
  );
}

export function readMark(
  trie: Trie,
  writer: Pick<Writer, 'lock'>,
): { token: number; key: string; digest: string; previous: string } {
  const [token = 0, key = '', digest = '', previous = ''] =
    lookUp(trie, markKey(writer))?.split(' ') ?? [];
  return { token: Number(token), key, digest, previous };
}

export function markKey({ lock }: Pick<Writer, 'lock'>): string {
  return `mark/${lock}`;
}

/**
 * Returns the trie key for a file. Throws `invalid-argument` for a path that isn't normalized, such
 * as `./a`, because one file could otherwise have two keys.
 */
export function fileKey(path: string): string {
  const isText =
    typeof path === 'string' && path.isWellFormed() && Buffer.byteLength(path) <= PATH_BYTES_MAX;
  if (isText && !/\p{Cc}|(^|\/)\.{0,2}(\/|$)/u.test(path)) return FILE + path;
  throw invalidArgument(
    `path must be a normalized relative path, such as eu/42.json, and at most ${PATH_BYTES_MAX} bytes long.`,
  );
}

/**
 * Returns `SIZE SHA256` for a file's content. Throws `invalid-argument` unless it's a string or
 * bytes.
 */
export function hashContent(data: Uint8Array | string): string {
  if (typeof data !== 'string' && !ArrayBuffer.isView(data))
    throw invalidArgument('data must be a string or a Uint8Array.');
  return `${Buffer.byteLength(data)} ${createHash('sha256').update(data).digest('hex')}`;
}

/**
 * Throws `invalid-proof` unless `data` matches the file's certified size and hash. Pass `undefined`
 * to check that the file doesn't exist.
 */
export function checkContent(
  { head, trie }: State,
  path: string,
  data: Uint8Array | string | undefined,
): void {
  const certified = lookUp(trie, fileKey(path));
  if (certified === (data === undefined ? undefined : hashContent(data))) return;
  const present = data === undefined ? 'exists' : 'has different content';
  throw new HoldfastError(
    'invalid-proof',
    `${path} ${certified ? present : 'does not exist'} at commit ${head.number}.`,
  );
}

export function findFile(trie: Trie, path: string): FileMetadata | undefined {
  const value = lookUp(trie, fileKey(path));
  return value === undefined ? undefined : parseFile(path, value);
}

export function listFiles(trie: Trie): FileMetadata[] {
  const files = listLeaves(trie).filter(({ key }) => key.startsWith(FILE));
  return files.map(({ key, value }) => parseFile(key.slice(FILE.length), value));
}

function parseFile(path: string, value: string): FileMetadata {
  const [size, sha256 = ''] = value.split(' ');
  return { path, sizeBytes: Number(size), sha256 };
}
