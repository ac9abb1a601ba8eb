/** The process that has the files of a directory open. It runs the machine, for itself and for its guests. */
import { linkAbort } from '../../base/abort.ts';
import { sleep, waitAtMost } from '../../base/clock.ts';
import { backgroundClock } from '../../base/node/system.ts';
import { backendClosed, HoldfastError } from '../../model/errors.ts';
import { checkRaise } from '../../model/new-epoch.ts';
import { backupTooSlow, encodeBackup } from '../../storage/backup.ts';
import { ownedElsewhere, storageFailed } from '../../storage/file/errors.ts';
import { openStore } from '../../storage/file/open-store.ts';
import { readProgressFile } from '../../storage/file/progress-file.ts';
import type { FileStore } from '../../storage/file/store.ts';
import type { EpochRequest, Status } from '../contract.ts';
import { LocalBackend } from '../local/backend.ts';
import { LOCKS_FORMAT } from './format.ts';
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

const FILE_SIZES = {
  requestBytesMax: USUAL_REQUEST_BYTES,
  segmentBytesMax: 2 ** 21,
  checkpointEveryBytes: 2 ** 23,
};
/** On an overloaded machine a sweep takes many seconds, and guests would replace an owner that is silent for so long. */
const FIRST_SWEEP_MS_MAX = 500;
const SWEEP_EVERY_MS = 250;
/** Sweeps are less frequent with over ten processes, because probing hundreds would keep the machine busy. */
const SWEEP_MS_PER_PROCESS = 25;

/** Errors: `store-in-use`, unless the owner has ended or has the socket `unresponsiveSocket`. */
export async function becomeOwner(
  path: string,
  settings: DirectorySettings,
  unresponsiveSocket?: string,
): Promise<Membership> {
  const options = { ...FILE_SIZES, ...settings, format: LOCKS_FORMAT, unresponsiveSocket };
  const { store: files, socket } = await openStore(path, { ...options, role: 'shared' });
  try {
    const owner = await start(path, files, settings);
    socket.serve((guest) => serveGuest(guest, owner));
    return owner;
  } catch (error) {
    await files.close().catch(() => {});
    // Another process has taken over already, and this one can become its guest.
    throw HoldfastError.is(error, 'unavailable') ? ownedElsewhere() : error;
  }
}

async function start(
  path: string,
  files: FileStore,
  settings: DirectorySettings,
): Promise<Membership> {
  const knownToken = readProgressFile(path)?.revision ?? 0;
  const { store, saved } = await files.commit((table) => {
    const store = new DurableStore(files, table, settings);
    return { store, saved: store.begin(knownToken) };
  });
  // A restore must know of a clock that was ahead, even if this process is killed at once.
  files.record({ revision: saved.counters.lastToken });
  const backend = new OwnerBackend({ files, store, saved }, settings);
  const { signal: lost, controller } = linkAbort(store.failed);
  // The first caller must not find a lock taken by a session that is over.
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

  /** Ends the sessions of killed processes, and notices a takeover. Returns the number of processes. */
  async sweep(path: string): Promise<number> {
    try {
      this.#store.ensureOwned();
      return await endOrphanedSessions(path, this.#store.openers, (id) => this.end(id));
    } catch {
      // The next sweep or the next owner tries again.
      return 0;
    }
  }

  override async beginEpoch(request: EpochRequest): Promise<Status> {
    checkRaise(0, request.above);
    const status = await super.beginEpoch(request);
    try {
      // A restore must know how far tokens have risen.
      this.#files.record({ revision: status.lastToken });
    } catch (error) {
      throw storageFailed(error);
    }
    return status;
  }

  async *backup(): AsyncIterable<string> {
    const snapshot = this.#files.snapshot();
    // The snapshot keeps deleted rows in memory, also while its reader is stopped.
    const bytesMax = this.#files.size().inUseBytes + this.#quotaBytes;
    let isReleased = false;
    let cancel = (): void => {};
    const checkMemory = (): void => {
      isReleased = this.#files.size().inUseBytes > bytesMax;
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
