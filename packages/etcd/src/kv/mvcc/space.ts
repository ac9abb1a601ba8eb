/**
 * Decides whether a store has room for more data, compacting past revisions first to free up space.
 */
import { HoldfastError } from 'holdfast';
import type { Store } from 'holdfast/internal';
import { isServerKey } from '../model/own-keys.ts';
import type { TxnRequest } from '../model/transaction.ts';
import { someOperation } from '../model/txn-contents.ts';
import { removeOldest } from './compaction.ts';
import { dataBytes, logBytes } from './layout.ts';
import type { LeaseTable } from './lease-table.ts';
import type { Writer } from './write/writer.ts';

/** Space beyond the quota for the records of a server. */
const RESERVED_BYTES = 16 * 1024 * 1024;

export interface SpaceOptions {
  readonly store: Pick<Store, 'isDiskFull' | 'isDiskReserveLow'>;
  readonly leases: Pick<LeaseTable, 'bytes'>;
  readonly quotaBytes: number;
  readonly requestBytesMax: number;
}

export class Space {
  readonly #options: SpaceOptions;
  /** How much of the log is removed at a time when space is low: several times the size of the largest request. */
  readonly #trimBytes: number;

  constructor(options: SpaceOptions) {
    this.#options = options;
    this.#trimBytes = 4 * options.requestBytesMax;
  }

  /**
   * Throws and sets the alarm if there is no space for more data. Clears the alarm when there is space again. A server
   * may still write its own records, so that an operator can stop the clients that fill the store.
   */
  require(writer: Writer, request?: TxnRequest): void {
    const { noSpace, isNoSpaceForced } = writer.alarm;
    const isRejected = isNoSpaceForced || !this.#tryMakeSpace(writer);
    if (isRejected !== noSpace) writer.updateState({ noSpace: isRejected });
    if (
      !isRejected ||
      (request && putsOnlyServerKeys(request) && this.#hasRoomForServerKeys(writer))
    )
      return;
    throw new HoldfastError(
      'no-space',
      isNoSpaceForced
        ? 'An operator set the "no-space" alarm, which blocks all puts. Disarm the alarm to continue.'
        : 'The store is out of space. Delete keys, raise its quota, or free up disk space.',
    );
  }

  /** Removes past revisions if the disk's reserve is low. Runs before all writes, because deletes skip `require`. */
  trim(writer: Writer): void {
    if (!this.#options.store.isDiskReserveLow) return;
    // Stops one revision short, so that a client can still compact to the newest revision without an error.
    removeOldest(writer, this.#trimBytes, writer.state.revision - 1);
  }

  /**
   * Removes past revisions. If the disk is still full, also removes the log record of the newest revision: after a large
   * delete, that record holds the deleted values.
   */
  #freeDiskSpace(writer: Writer): void {
    const { store, requestBytesMax } = this.#options;
    removeOldest(writer, this.#trimBytes);
    const { revision, compactRevision } = writer.state;
    const isNewestLarge = revision === compactRevision && logBytes(writer.table) > requestBytesMax;
    if (!isNewestLarge || !store.isDiskFull) return;
    writer.skipRevision();
    removeOldest(writer, Infinity);
  }

  /** Removes past revisions as needed. Returns whether there is space for more data then. */
  #tryMakeSpace(writer: Writer): boolean {
    if (this.#options.store.isDiskReserveLow) this.#freeDiskSpace(writer);
    if (this.#options.store.isDiskFull) return false;
    const surplus = this.#surplus(writer);
    if (surplus <= 0) return true;
    const isLogEnough = logBytes(writer.table) >= surplus;
    removeOldest(writer, surplus);
    return isLogEnough;
  }

  #hasRoomForServerKeys(writer: Writer): boolean {
    const isStopped = writer.alarm.isNoSpaceForced || this.#options.store.isDiskFull;
    return !isStopped && this.#surplus(writer) <= RESERVED_BYTES;
  }

  /** The bytes beyond the quota; negative while there is space. */
  #surplus({ table }: Writer): number {
    const { leases, quotaBytes } = this.#options;
    return dataBytes(table) + leases.bytes - quotaBytes;
  }
}

/** Whether all puts are records of a server, for which space is reserved. */
function putsOnlyServerKeys(request: TxnRequest): boolean {
  return !someOperation(request, ({ type, key }) => type === 'put' && !isServerKey(key));
}
