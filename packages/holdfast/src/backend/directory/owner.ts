/**
 * The owner is the process that has a directory's files open. It runs the state machine for itself
 * and its guests.
 */
import { linkAbort } from '../../base/abort.ts';
import { sleep, waitAtMost } from '../../base/clock.ts';
import { backgroundClock } from '../../base/node/system.ts';
import { backendClosed, HoldfastError } from '../../model/errors.ts';
import { checkAdvance } from '../../model/new-epoch.ts';
import { backupTooSlow, encodeBackup } from '../../storage/backup.ts';
import { ownedElsewhere, storageFailed } from '../../storage/file/errors.ts';
import { openStore } from '../../storage/file/open-store.ts';
import { readProgressFile } from '../../storage/file/progress-file.ts';
import type { FileStore } from '../../storage/file/store.ts';
import type { EpochRequest, Status } from '../contract.ts';
import { LocalBackend } from '../local/backend.ts';
import type { DirectorySettings } from './options.ts';
import { endOrphanedSessions } from './processes.ts';
import {
  type Calls,
  type Membership,
  PROPERTIES,
  PROTOCOL_VERSION,
  type Streams,
} from './protocol.ts';
import { readBackupRows } from './rows.ts';
import { serveGuest } from './serve-guest.ts';
import { DurableStore, USUAL_REQUEST_BYTES } from './store.ts';
import { STORED_TOKENS } from './tokens.ts';

/**
 * How long startup waits for the first sweep for dead processes. A sweep can take many seconds on
 * an overloaded machine, and guests would replace an owner that took that long to respond.
 */
const FIRST_SWEEP_MS_MAX = 500;
const SWEEP_EVERY_MS = 250;
/** Sweeps slow down above ten processes, because probing hundreds would keep the machine busy. */
const SWEEP_MS_PER_PROCESS = 25;

/**
 * Takes ownership of the directory. Throws `store-in-use` if it already has a live owner, unless
 * that owner's socket is `unresponsiveSocket`.
 */
export async function becomeOwner(
  path: string,
  settings: DirectorySettings,
  unresponsiveSocket?: string,
): Promise<Membership> {
  const { store: files, socket } = await openStore(path, {
    ...settings,
    usualRequestBytes: USUAL_REQUEST_BYTES,
    tokens: STORED_TOKENS,
    unresponsiveSocket,
  });
  try {
    const owner = await start(path, files, settings);
    socket.serve((guest) => serveGuest(guest, owner));
    return owner;
  } catch (error) {
    await files.close().catch(() => {});
    // `unavailable` means that another process already took over, so we can join as its guest.
    throw HoldfastError.is(error, 'unavailable') ? ownedElsewhere() : error;
  }
}

async function start(
  path: string,
  files: FileStore,
  settings: DirectorySettings,
): Promise<Membership> {
  const knownToken = readProgressFile(path)?.lastToken ?? 0;
  const { store, saved } = await files.commit((table) => {
    const store = new DurableStore(files, table, settings);
    return { store, saved: store.begin(knownToken) };
  });
  // Record the token right away, in case this process is killed. If the clock was running ahead, a
  // later restore needs to know how high the tokens got.
  files.record({ lastToken: saved.counters.lastToken });
  const backend = new OwnerBackend({ files, store, saved }, settings);
  const { signal: lost, controller } = linkAbort(store.failed);
  // Remove expired sessions now, so the first caller doesn't find their locks still taken.
  const expired = saved.sessions.filter(({ id }) => store.leftMs(id) === 0);
  await Promise.allSettled(expired.map(({ id }) => backend.end(id)));
  const firstSweep = backend.sweep(path);
  void firstSweep.then(() => keepSweeping(() => backend.sweep(path), lost));
  await waitAtMost(backgroundClock, FIRST_SWEEP_MS_MAX, firstSweep);
  const served: Calls & Streams = backend;
  return {
    role: 'owner',
    lost,
    call: (method, argument) => served[method](argument as never) as never,
    follow: (method, topic, signal) => served[method](topic, signal) as never,
    close() {
      controller.abort(backendClosed());
      return backend.close();
    },
  };
}

async function keepSweeping(sweep: () => Promise<number>, lost: AbortSignal): Promise<void> {
  for (let processes = 0; ; processes = await sweep()) {
    const pauseMs = Math.max(SWEEP_EVERY_MS, processes * SWEEP_MS_PER_PROCESS);
    await sleep(backgroundClock, pauseMs, lost).catch(() => {});
    if (lost.aborted) return;
  }
}

interface Opened {
  readonly files: FileStore;
  readonly store: DurableStore;
  readonly saved: ReturnType<DurableStore['begin']>;
}

class OwnerBackend extends LocalBackend {
  readonly #files: FileStore;
  readonly #store: DurableStore;
  readonly #storeId: string;
  readonly #quotaBytes: number;

  constructor({ files, store, saved }: Opened, { clock, random, quotaBytes }: DirectorySettings) {
    super({ properties: PROPERTIES, store, saved, clock, random });
    this.#files = files;
    this.#store = store;
    this.#storeId = saved.storeId;
    this.#quotaBytes = quotaBytes;
  }

  async hello(): ReturnType<Calls['hello']> {
    this.#store.ensureOwned();
    return { version: PROTOCOL_VERSION, storeId: this.#storeId };
  }

  /**
   * Ends the sessions of dead processes, and checks whether another process took over. Returns the
   * number of processes probed.
   */
  async sweep(path: string): Promise<number> {
    try {
      this.#store.ensureOwned();
      return await endOrphanedSessions(path, this.#store.openers, (id) => this.end(id));
    } catch {
      // Ignore the error, because the next sweep or the next owner tries again.
      return 0;
    }
  }

  override async beginEpoch(request: EpochRequest): Promise<Status> {
    checkAdvance(request.above);
    const status = await super.beginEpoch(request);
    try {
      // A later restore needs to know how high the tokens got.
      this.#files.record({ lastToken: status.lastToken });
    } catch (error) {
      throw storageFailed(error);
    }
    return status;
  }

  async *backup(): AsyncIterable<string> {
    const snapshot = this.#files.snapshot();
    // The snapshot pins deleted rows in memory even if its reader stalls, so cap the growth.
    const bytesMax = this.#files.usedBytes + this.#quotaBytes;
    let isReleased = false;
    let cancel = (): void => {};
    const checkMemory = (): void => {
      isReleased = this.#files.usedBytes > bytesMax;
      if (isReleased) snapshot.release();
      else cancel = backgroundClock.wakeAt(backgroundClock.now() + SWEEP_EVERY_MS, checkMemory);
    };
    checkMemory();
    try {
      for (const chunk of encodeBackup(readBackupRows(snapshot))) {
        yield Buffer.from(chunk).toString('base64');
        if (isReleased) throw backupTooSlow();
      }
    } finally {
      cancel();
      snapshot.release();
    }
  }
}
