/**
 * A guard that has witnesses certify file sizes and hashes. The files themselves can be stored on
 * any server.
 */

import { type Grant, HoldfastError, type WaitOptions, type Witnesses } from 'holdfast';
import { compareText, invalidArgument, parseDuration } from 'holdfast/backend';
import type { Guard, GuardOptions } from 'holdfast/guard';
import {
  abortAfter,
  type CallbackScope,
  type Certification,
  checkOptions,
  createGuard,
  SerialQueue,
  TRY_TIMEOUT_MS,
  WAIT_OPTIONS,
} from 'holdfast/internal';
import { postText } from '../ask.ts';
import { requireGroup } from '../group.ts';
import { commitChanges, type Holder, type MetadataCall, readFresh } from './client.ts';
import {
  checkContent,
  checkMark,
  checkPaths,
  fileKey,
  findFile,
  hashContent,
  listFiles,
  markKey,
} from './commit.ts';
import type { FileMetadata } from './file-metadata.ts';
import { MetadataLog, type State } from './log.ts';
import type { Sequencer } from './sequencer.ts';
import { type Update, writeProof } from './trie.ts';

const WAIT_MS = 30_000;
/**
 * The size limit for a sequencer's response. It's large because `list` returns every file at once.
 */
const RESPONSE_BYTES_MAX = 2 ** 27;

/** Options for {@link guardMetadata}. @beta */
export interface MetadataOptions extends Pick<GuardOptions, 'locks'> {
  /** The witnesses returned by `openWitnesses`. */
  readonly witnesses: Witnesses;
  /** The name of the metadata log to use. Required if the policy lists more than one. */
  readonly log?: string | undefined;
}

/**
 * Reads and updates the certified metadata for the files that your lock protects. If a call fails
 * with an unknown outcome, every later call on this object throws the same error.
 * @beta
 */
export interface CertifiedFiles {
  /** Returns a file's certified size and hash, or `undefined` if the file doesn't exist. */
  stat(path: string): Promise<FileMetadata | undefined>;
  /**
   * Checks `data` against the file's certified size and hash, and throws `invalid-proof` if they
   * don't match. Pass `undefined` to check that the file doesn't exist.
   */
  verify(path: string, data: Uint8Array | string | undefined): Promise<void>;
  /** Certifies the size and hash of `data`. You still need to store the content yourself. */
  record(path: string, data: Uint8Array | string): Promise<void>;
  /** Removes a file's certified metadata. This doesn't delete the file itself. */
  delete(path: string): Promise<void>;
  /** Applies up to 32 changes atomically. Set `data` to `null` to remove a file's metadata. */
  commit(
    changes: readonly { readonly path: string; readonly data: Uint8Array | string | null }[],
  ): Promise<void>;
}

/**
 * A guard for file metadata that's certified by witnesses. You can read without holding a lock, and
 * reads always reflect every acknowledged commit.
 *
 * Each read or commit times out after 30 seconds unless you set `waitTimeout`. Throws
 * `invalid-proof` if a response is forged or outdated, and `unavailable` on a timeout.
 * @beta
 */
export interface MetadataGuard extends Guard<CertifiedFiles> {
  /** Returns a file's certified size and hash, or `undefined` if the file doesn't exist. */
  stat(path: string, options?: WaitOptions): Promise<FileMetadata | undefined>;
  /**
   * Checks `data` against the file's certified size and hash, and throws `invalid-proof` if they
   * don't match. Pass `undefined` to check that the file doesn't exist.
   */
  verify(path: string, data: Uint8Array | string | undefined, options?: WaitOptions): Promise<void>;
  /** Returns the metadata for every file, sorted by path. */
  list(options?: WaitOptions): Promise<FileMetadata[]>;
  /**
   * Returns a proof that you can check offline with `holdfast witness verify`. If the file doesn't
   * exist, the proof reveals the metadata of one other entry in the log.
   */
  prove(path: string, options?: WaitOptions): Promise<string>;
}

type RunCall = <T>(callback: (call: MetadataCall) => Promise<T>) => Promise<T>;

/**
 * Creates a guard that has witnesses certify file sizes and hashes, so you can detect outdated or
 * forged content. `sequencer` is the URL of a server started with `holdfast witness sequencer run`.
 *
 * Throws `invalid-argument` if the URL or options are invalid, or if the policy doesn't list the
 * log.
 * @beta
 */
export function guardMetadata(
  sequencer: string | URL,
  options: MetadataOptions,
): Promise<MetadataGuard>;
/** Lets tests pass an in-process sequencer. @internal */
export function guardMetadata(
  sequencer: Sequencer,
  options: MetadataOptions,
): Promise<MetadataGuard>;
export async function guardMetadata(
  sequencer: string | URL | Sequencer,
  options: MetadataOptions,
): Promise<MetadataGuard> {
  checkOptions(options, { locks: true, witnesses: true, log: 'string' });
  const group = requireGroup(options.witnesses);
  const log = MetadataLog.find(group.policy, options.log);
  const send = connectSequencer(sequencer, group.fetch);
  const closing = new AbortController();
  const within =
    ({ waitTimeout = WAIT_MS, signal: given }: WaitOptions): RunCall =>
    async (callback) => {
      const late = new HoldfastError('unavailable', 'The request timed out.');
      const waitMs = parseDuration(waitTimeout, 'waitTimeout') || TRY_TIMEOUT_MS;
      const { signal, unlink } = abortAfter(group.clock, waitMs, late, given, closing.signal);
      return await callback({
        log,
        group,
        signal,
        send: (request) => send(request, signal),
      }).finally(unlink);
    };
  const read = (keys: string[] | undefined, limits: WaitOptions = {}): Promise<State> => {
    checkOptions(limits, WAIT_OPTIONS);
    return within(limits)((call) => readFresh(call, keys));
  };
  const holders = new WeakMap<Certification, Holder>();
  const guard = createGuard<CertifiedFiles>(options, {
    async open(presented, scope, entry) {
      const verified = await verifyHolder(presented as Grant, group, entry.lock);
      const holder = holders.get(verified.certification) ?? verified;
      holders.set(holder.certification, holder);
      checkPaths(log, holder, []);
      await within(entry)((call) => holder.queue.next(() => commitChanges(call, holder, [])));
      return createHandle(holder, scope, within(entry));
    },
    close: async () => closing.abort(new HoldfastError('closed', 'The guard has been closed.')),
  });
  return {
    ...guard,
    stat: async (path, limits) => findFile((await read([fileKey(path)], limits)).trie, path),
    verify: async (path, data, limits) =>
      checkContent(await read([fileKey(path)], limits), path, data),
    list: async (limits) =>
      listFiles((await read(undefined, limits)).trie).sort((a, b) => compareText(a.path, b.path)),
    async prove(path, limits) {
      const { head, trie } = await read([fileKey(path)], limits);
      return JSON.stringify({ head: head.text, proof: writeProof(trie, [fileKey(path)]) });
    },
  };
}

function connectSequencer(
  sequencer: string | URL | Sequencer,
  fetch = globalThis.fetch,
): (request: string, signal: AbortSignal) => Promise<string> {
  if (typeof (sequencer as Sequencer)?.handle === 'function')
    return async (request) => (sequencer as Sequencer).handle(request);
  if (!/^https?:\/\//.test(`${sequencer}`))
    throw invalidArgument(
      'sequencer must be the HTTP or HTTPS URL of a server started with `holdfast witness sequencer run`.',
    );
  return (body, signal) =>
    postText(`${sequencer}`, body, { fetch, signal, bytesMax: RESPONSE_BYTES_MAX });
}

async function verifyHolder(
  grant: Grant,
  witnesses: Witnesses,
  wanted: string | undefined,
): Promise<Holder> {
  const certification = grant?.certification;
  if (!certification)
    throw new HoldfastError(
      'invalid-token',
      'This guard requires a lock certified by witnesses. Acquire the lock in this process with the `witnesses` option.',
    );
  const { lock, token, key } = await witnesses.verify(certification.certificate);
  if (wanted === undefined || wanted === lock)
    return { lock, token, key, certification, atLeast: 0, queue: new SerialQueue() };
  throw new HoldfastError(
    'wrong-lock',
    `The grant is for lock "${lock}", but this call requires "${wanted}".`,
  );
}

function createHandle(holder: Holder, scope: CallbackScope, run: RunCall): CertifiedFiles {
  let doubt: HoldfastError | undefined;
  const inTurn = <T>(
    paths: readonly string[],
    callback: (call: MetadataCall) => Promise<T>,
  ): Promise<T> =>
    run((call) =>
      holder.queue.next(async () => {
        // Fail every call after a commit that's in doubt, because that commit could still be
        // applied after a read has missed it.
        if (doubt) throw doubt;
        checkPaths(call.log, holder, paths);
        return await callback(call).catch((error) => {
          if (error.outcome === 'unknown') doubt = error;
          throw error;
        });
      }),
    );
  const read = async (path: string): Promise<State> => {
    const keys = [fileKey(path), markKey(holder)];
    const state = await scope.run(() => inTurn([path], (call) => readFresh(call, keys)));
    checkMark(state.trie, holder);
    return state;
  };
  const commit: CertifiedFiles['commit'] = async (wanted) => {
    if (!Array.isArray(wanted))
      throw invalidArgument('commit() expects an array such as [{ path, data }].');
    const changes = wanted.map(
      (one): Update => [one?.path, one?.data === null ? null : hashContent(one?.data)],
    );
    const paths = changes.map(([path]) => path);
    await scope.run(() => inTurn(paths, (call) => commitChanges(call, holder, changes)));
  };
  return {
    stat: async (path) => findFile((await read(path)).trie, path),
    verify: async (path, data) => checkContent(await read(path), path, data),
    record: (path, data) => commit([{ path, data }]),
    delete: (path) => commit([{ path, data: null }]),
    commit,
  };
}
