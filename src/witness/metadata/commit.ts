/**
 * The rules of a commit, which the holder, the keeper and each witness apply. The trie has two kinds of leaves:
 *
 *   file/PATH   SIZE SHA256
 *   mark/LOCK   TOKEN GRANT-KEY DIGEST, of the last commit under that lock
 */
import { createHash } from 'node:crypto';
import { fromBase64url, toBase64url } from '../../base/base64url.ts';
import { type Bytes, EMPTY, utf8 } from '../../base/bytes.ts';
import { lockOfPath } from '../../guard/grants/declared-lock.ts';
import { matchesLock } from '../../guard/grants/guard-options.ts';
import type { Certification, LeaseClaims, Witnesses } from '../../model/certification.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { Head, MetadataLog, State } from './log.ts';
import { hashJson, listLeaves, lookUp, type Trie, type Update } from './trie.ts';

/** With these limits, a commit and its proof fit into one request and one write. */
export const CHANGES_MAX = 32;
const PATH_BYTES_MAX = 512;
const FILE = 'file/';

export interface FileMetadata {
  readonly path: string;
  readonly sizeBytes: number;
  /** Of the content, in hex. */
  readonly sha256: string;
}

export interface Commit {
  readonly origin: string;
  readonly number: number;
  readonly oldRoot: string;
  /** By path. A commit without changes is a fence. */
  readonly changes: readonly Update[];
  readonly certificate: string;
  readonly signature: string;
}

export type Writer = Pick<LeaseClaims, 'lock' | 'token' | 'key'>;

export function signCommit(
  { origin, head, changes }: Pick<Commit, 'origin' | 'changes'> & { readonly head: Head },
  grant: Pick<Certification, 'certificate' | 'sign'>,
): Commit {
  const commit = {
    origin,
    number: head.number + 1,
    oldRoot: head.root,
    changes,
    certificate: grant.certificate,
  };
  return { ...commit, signature: toBase64url(grant.sign(signedBytes(commit))) };
}

function hashCommit({
  origin,
  number,
  oldRoot,
  changes,
  certificate,
}: Omit<Commit, 'signature'>): string {
  return hashJson([origin, number, oldRoot, changes, certificate]);
}

function signedBytes(commit: Omit<Commit, 'signature'>): Bytes {
  return utf8(`holdfast-commit/v1\n${hashCommit(commit)}`);
}

/**
 * Ignores the expiry of the certificate, or a half-signed commit could never be completed. The fence of the next holder
 * stops a late commit. Errors: `invalid-argument`, `proof-invalid`, `permission-denied`.
 */
export async function readCommit(
  given: unknown,
  certificates: Pick<Witnesses, 'verify'>,
): Promise<{ commit: Commit; writer: Writer }> {
  const { origin, number, oldRoot, changes, certificate, signature } = (given ?? {}) as Commit;
  const areTexts = [origin, oldRoot, certificate, signature].every(
    (one) => typeof one === 'string',
  );
  if (
    !areTexts ||
    !Number.isSafeInteger(number) ||
    !Array.isArray(changes) ||
    !changes.every(isChange)
  ) {
    throw invalidArgument('this is not a signed commit');
  }
  const commit = { origin, number, oldRoot, changes, certificate, signature };
  const writer = await certificates.verify(certificate);
  if (writer.isSigned(signedBytes(commit), fromBase64url(signature) ?? EMPTY))
    return { commit, writer };
  throw new HoldfastError('proof-invalid', 'the key of the grant has not signed this commit');
}

function isChange(change: unknown): boolean {
  const [path, value] = Array.isArray(change) && change.length === 2 ? change : [];
  return (
    typeof path === 'string' &&
    (value === null || (typeof value === 'string' && /^\d{1,15} [0-9a-f]{64}$/.test(value)))
  );
}

/** Returns the updates of the trie. Errors: `stale`, and those of `checkPaths`. */
export function admitCommit(
  log: MetadataLog,
  { head, trie }: State,
  { commit, writer }: { readonly commit: Commit; readonly writer: Writer },
): Update[] {
  const { origin, number, oldRoot, changes } = commit;
  if (origin !== log.origin || number !== head.number + 1 || oldRoot !== head.root) {
    throw new HoldfastError('stale', `this does not follow commit ${head.number} of ${log.origin}`);
  }
  const paths = changes.map(([path]) => path);
  checkPaths(log, writer, paths);
  checkMark(trie, writer);
  return listUpdates(commit, writer);
}

/** The mark comes first. */
export function listUpdates(commit: Commit, writer: Writer): Update[] {
  const files = commit.changes.map(([path, value]): Update => [fileKey(path), value]);
  return [[markKey(writer), `${writer.token} ${writer.key} ${hashCommit(commit)}`], ...files];
}

/** Errors: `invalid-argument`, `wrong-lock`. */
export function checkPaths(
  { line }: MetadataLog,
  { lock }: Writer,
  paths: readonly string[],
): void {
  if (paths.length > CHANGES_MAX || new Set(paths.map(fileKey)).size < paths.length) {
    throw invalidArgument(`a commit changes at most ${CHANGES_MAX} files, and each of them once`);
  }
  const foreign = paths.find(
    (path) => lockOfPath({ lock: line.lock, kind: 'lock' }, path) !== lock,
  );
  if (foreign === undefined && matchesLock(line.lock, lock)) return;
  throw new HoldfastError(
    'wrong-lock',
    `"${lock}" does not protect ${foreign ?? 'these files'}: the policy says "${line.lock}"`,
  );
}

/** Errors: `stale`. */
export function checkMark(trie: Trie, writer: Writer): void {
  const { lock, token } = writer;
  const [digits = 0, key] = lookUp(trie, markKey(writer))?.split(' ') ?? [];
  const mark = Number(digits);
  if (token > mark || (token === mark && key === writer.key)) return;
  throw new HoldfastError('stale', `"${lock}" has a newer holder, with token ${mark}`, {
    token,
    mark,
  });
}

export function markKey({ lock }: Pick<Writer, 'lock'>): string {
  return `mark/${lock}`;
}

/** Refuses `./a` and the like, which would give one file two places. Errors: `invalid-argument`. */
export function fileKey(path: string): string {
  const isText =
    typeof path === 'string' && path.isWellFormed() && Buffer.byteLength(path) <= PATH_BYTES_MAX;
  if (isText && !/\p{Cc}|(^|\/)\.{0,2}(\/|$)/u.test(path)) return FILE + path;
  throw invalidArgument(
    `path: expected a name such as eu/42.json, of at most ${PATH_BYTES_MAX} bytes`,
  );
}

/** Returns the value of a file's leaf. Errors: `invalid-argument`. */
export function hashContent(data: Uint8Array | string): string {
  if (typeof data !== 'string' && !ArrayBuffer.isView(data))
    throw invalidArgument('data: expected text or bytes');
  return `${Buffer.byteLength(data)} ${createHash('sha256').update(data).digest('hex')}`;
}

/** `undefined` claims that there is no such file. Errors: `proof-invalid`. */
export function checkContent(
  { head, trie }: State,
  path: string,
  data: Uint8Array | string | undefined,
): void {
  const certified = lookUp(trie, fileKey(path));
  if (certified === (data === undefined ? undefined : hashContent(data))) return;
  const present = data === undefined ? 'exists' : 'has another content';
  throw new HoldfastError(
    'proof-invalid',
    `${path} ${certified ? present : 'does not exist'} at commit ${head.number}`,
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
