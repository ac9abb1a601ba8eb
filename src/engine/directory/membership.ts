/**
 * The membership of this process in a shared directory: it is either the owner or a guest.
 *
 * The owner has the store open and serves the other processes through a socket in the directory. A guest is a
 * client of that server. If the owner has ended or is unresponsive, the guests try to take over. Ownership of
 * the directory ensures that only one of them succeeds (`engine/file/owner.ts`).
 *
 * Neither connections nor timers of a membership keep the process running, so that a program without further work can
 * end. Only pending calls keep it running; see `MultiProcessEngine`.
 */
import { join } from 'node:path';
import { linkAbort } from '../../base/abort.ts';
import { backOff } from '../../base/backoff.ts';
import { type Deferred, deferred } from '../../base/deferred.ts';
import { socketAddress } from '../../base/node/local-socket.ts';
import { backgroundClock, systemClock, systemRandom } from '../../base/node/system.ts';
import type { Kv } from '../../kv/contract.ts';
import { EtcdKv } from '../../kv/etcd/kv.ts';
import { type FileKv, fileLimits, type InternalFileOptions, openFileKv } from '../../kv/file/kv.ts';
import type { RangeRequest } from '../../kv/model/transaction.ts';
import { HoldfastError } from '../../model/errors.ts';
import { serve } from '../../server/serve.ts';
import { openingFailed, ownedElsewhere } from '../../storage/file/errors.ts';
import { type Owner, ownerOf } from '../../storage/file/owner.ts';
import { BUSY_FACTOR, type HeartbeatOptions, startHeartbeat } from './heartbeat.ts';
import { isStopped, processorWaitMs } from './owner-process.ts';

/** The reason why a membership has ended. */
export interface Loss {
  /** The socket of an owner that does not answer; absent if the owner has ended or was replaced. */
  readonly unresponsiveSocket?: string;
}

export interface Membership {
  readonly role: 'owner' | 'guest';
  readonly engine: Kv;
  /** Identifies the store. A store that was deleted and created again has a different id. */
  readonly storeId: bigint;
  /** Resolves when the membership has ended, even if this process makes no calls. */
  readonly lost: Promise<Loss>;
  close(): Promise<void>;
}

export interface JoinOptions {
  readonly store: InternalFileOptions;
  /** An owner that does not answer for this long is replaced. */
  readonly unresponsiveMs: number;
  /** The deadline for joining, on the system's clock. */
  readonly untilMs: number;
  /** The socket of an owner that is known to be unresponsive. */
  readonly unresponsiveSocket?: string | undefined;
  /** Aborts the attempts. */
  readonly signal?: AbortSignal;
}

/** How long a call may take on a slow disk. */
const CALL_TIMEOUT_MS = 30_000;
/** How long an owner that closes waits for the open calls of its guests. */
const DRAIN_MS = 1_000;
/** The longest pause between two attempts to join. */
const RETRY_MS_MAX = 5_000;
/** A cheap request. */
const HEARTBEAT: RangeRequest = { key: Uint8Array.of(0x61), keysOnly: true };

/** Joins a directory, as its owner or as a guest of the owner. */
export async function joinDirectory(path: string, options: JoinOptions): Promise<Membership> {
  let { unresponsiveSocket } = options;
  for (let attempts = 1; ; attempts++) {
    let inUse: HoldfastError;
    try {
      return await becomeOwner(path, unresponsiveSocket, options);
    } catch (error) {
      if (!HoldfastError.is(error, 'store-in-use')) throw openingFailed(path, error);
      inUse = error;
    }
    const attempt = await becomeGuest(path, options);
    if ('engine' in attempt) return attempt;
    // A newly detected unresponsive owner allows another attempt after the deadline, because detection can take that
    // long on a busy machine.
    const isNew = attempt.unresponsiveSocket && attempt.unresponsiveSocket !== unresponsiveSocket;
    const isOver = systemClock.now() > options.untilMs && !isNew;
    if (isOver || options.signal?.aborted) throw notJoined(attempt.refusal, inUse);
    ({ unresponsiveSocket } = attempt);
    if (unresponsiveSocket) continue;
    // Backs off, because frequent retries of many processes would slow down the owner while it opens the store.
    await backOff({ clock: systemClock, random: systemRandom }, attempts, RETRY_MS_MAX);
  }
}

function notJoined(refusal: HoldfastError, inUse: HoldfastError): HoldfastError {
  const message = `${refusal.message}, and ${inUse.message}`;
  return new HoldfastError('unavailable', message, { cause: refusal.cause ?? inUse });
}

async function becomeOwner(
  path: string,
  unresponsiveSocket: string | undefined,
  { store: options, unresponsiveMs }: JoinOptions,
): Promise<Membership> {
  const { role = 'shared' } = options;
  const engine = await openFileKv(path, { ...options, role, unresponsiveSocket });
  try {
    return await serveGuests(engine, unresponsiveMs);
  } catch (error) {
    await engine.close();
    // Another process has taken over already, and this one can become its guest.
    throw HoldfastError.is(error, 'unavailable') ? ownedElsewhere() : error;
  }
}

async function serveGuests(engine: FileKv, unresponsiveMs: number): Promise<Membership> {
  const clock = backgroundClock;
  const { clusterId: storeId } = await engine.status();
  const server = await serve({ engine, silent: true, trusted: true, name: 'shared', clock });
  engine.socket.serve((socket) => server.accept(socket.unref()));
  const lost = deferred<Loss>();
  // Notices a takeover even if this process makes no calls.
  const stop = startHeartbeat({
    clock: systemClock,
    timeoutMs: unresponsiveMs,
    ask: () => engine.status(),
    failed: () => lost.resolve({}),
  });
  return {
    role: 'owner',
    engine,
    storeId,
    lost: lost.promise,
    close: async () => {
      stop();
      await server.drain(DRAIN_MS);
      await engine.close();
    },
  };
}

/** A failed attempt to join as a guest. */
interface Refused {
  readonly refusal: HoldfastError;
  /** The socket of an owner that did not answer. */
  readonly unresponsiveSocket?: string;
}

async function becomeGuest(path: string, options: JoinOptions): Promise<Membership | Refused> {
  const owner = presentOwner(path);
  if (!owner) return refused(`the store at ${path} has no owner yet`);
  const address = socketAddress(path, owner.socket);
  const lost = deferred<Loss>();
  // Only the heartbeat may declare the owner unresponsive. If a call gave up on it earlier, this process would join
  // again, and the heartbeat would count from the beginning.
  const patienceMs = BUSY_FACTOR * options.unresponsiveMs + CALL_TIMEOUT_MS;
  const { signal, controller, unlink } = linkAbort(options.signal);
  try {
    const opening = EtcdKv.open({
      ...fileLimits(options.store),
      endpoints: [{ host: 'localhost', port: 0, path: address.path }],
      clock: systemClock,
      callTimeout: patienceMs,
      connectTimeout: patienceMs,
      attemptTimeout: patienceMs,
      renewalTimeout: patienceMs,
      failFast: true,
      signal,
      onDisconnect: () => lost.resolve({}),
    });
    const stop = startHeartbeat({
      ...heartbeatOptions(owner, options),
      ask: () => opening,
      failed: (reason) => reason === 'unresponsive' && controller.abort(),
    });
    const engine = await opening.finally(stop);
    return createGuest({ engine, owner, lost, release: address.release }, options);
  } catch (error) {
    address.release();
    const place = join(path, owner.socket);
    if (signal.aborted) {
      const { refusal } = refused(`the owner at ${place} does not answer`);
      return { refusal, unresponsiveSocket: owner.socket };
    }
    const failure = HoldfastError.from(error);
    const isGone = failure.code === 'unavailable' || failure.code === 'deadline-exceeded';
    if (!isGone) throw failure;
    const refusal = refused(`the owner at ${place} refuses connections`, failure);
    // A stopped owner refuses connections once its listen backlog is full, so the heartbeat cannot detect it.
    return isStopped(owner) ? { ...refusal, unresponsiveSocket: owner.socket } : refusal;
  } finally {
    unlink();
  }
}

function heartbeatOptions(
  owner: Owner,
  { unresponsiveMs }: JoinOptions,
): Omit<HeartbeatOptions, 'ask' | 'failed'> {
  return {
    clock: systemClock,
    timeoutMs: unresponsiveMs,
    isStopped: () => isStopped(owner),
    processorWaitMs: () => processorWaitMs(owner),
  };
}

/** Returns `undefined` if there is no owner, or during a takeover. */
function presentOwner(path: string): Owner | undefined {
  try {
    return ownerOf(path);
  } catch (error) {
    if (HoldfastError.is(error, 'store-in-use')) return undefined;
    throw openingFailed(path, error);
  }
}

function refused(message: string, cause?: HoldfastError): Refused {
  const refusal = new HoldfastError('unavailable', message, { cause });
  return { refusal };
}

interface Guest {
  readonly engine: EtcdKv;
  readonly owner: Owner;
  readonly lost: Deferred<Loss>;
  release(): void;
}

function createGuest({ engine, owner, lost, release }: Guest, options: JoinOptions): Membership {
  const stop = startHeartbeat({
    ...heartbeatOptions(owner, options),
    ask: () => {
      // After a takeover, watches resume from their last progress notification. Older revisions may be compacted.
      engine.requestProgress();
      return engine.range(HEARTBEAT);
    },
    failed: (reason) =>
      lost.resolve(reason === 'unresponsive' ? { unresponsiveSocket: owner.socket } : {}),
  });
  return {
    role: 'guest',
    engine,
    storeId: engine.clusterId,
    lost: lost.promise,
    close: async () => {
      stop();
      await engine.close();
      release();
    },
  };
}
