/**
 * Detects that the cluster was restored from a backup.
 *
 * A restored etcd has lower revisions and would grant the same tokens again. It is detected by another
 * cluster id, or by a linearizable answer with a lower revision than one that was seen before the request was
 * sent. Then all calls fail until this client or another one raises the history number. See `comparison.ts` for how the
 * history number is stored.
 *
 * Another cluster id can also mean that a wrong server was started at the address. So calls also continue
 * when the cluster with the known id answers again, unless its own revision has decreased.
 */

import { HoldfastError, type Token } from 'holdfast';
import { withOutcome } from 'holdfast/backend';
import { type Bytes, text } from 'holdfast/internal';
import { headerToModel } from '../../../wire/messages/convert.ts';
import type { ResponseHeader } from '../../../wire/messages/gen/rpc.ts';
import { HISTORY_KEY } from '../../model/own-keys.ts';
import { tokenAt } from '../../model/token.ts';
import type { Compare, Header, KeyValue, Revision } from '../../model/transaction.ts';

/** The state of the client when it sent a request. */
export interface RequestStart {
  /** The newest revision that it had seen. */
  readonly seen: Revision;
  /** The number of restored histories that it had accepted. */
  readonly accepted: number;
  /** The newest history number that it had seen. */
  readonly historyNumber: number;
}

/** The value of the key of the history number. */
export type StoredHistory = Pick<KeyValue, 'value' | 'modRevision'>;

export function decodeHistory(kv: StoredHistory | undefined): {
  historyNumber: number;
  tokenOffset: number;
} {
  const [, historyNumber = 0, tokenOffset = 0] = (kv && /^(\d+) (\d+)$/.exec(text(kv.value))) ?? [];
  return { historyNumber: Number(historyNumber), tokenOffset: Number(tokenOffset) };
}

export class History {
  /** Whether the server sends its history number in every header, as Holdfast servers do. */
  readonly serverSendsHistory: boolean;
  #clusterId: bigint | undefined;
  #seen: Revision = 0;
  #historyNumber = 0;
  #tokenOffset = 0;
  #highestToken: Token = 0;
  #storedHistory: Bytes | undefined;
  /** Set when the revision of the known cluster has decreased. Only a higher history number clears it. */
  #regressed: HoldfastError | undefined;
  /** Set while the answers come from another cluster, or from a server with an older history than the client has seen. */
  #replaced: HoldfastError | undefined;
  #accepted = 0;

  constructor(serverSendsHistory: boolean) {
    this.serverSendsHistory = serverSendsHistory;
  }

  get historyNumber(): number {
    return this.#historyNumber;
  }

  /** The highest token that this client has seen, in any history. */
  get highestToken(): Token {
    return this.#highestToken;
  }

  get clusterId(): bigint {
    return this.#clusterId ?? 0n;
  }

  get regressed(): HoldfastError | undefined {
    return this.#regressed ?? this.#replaced;
  }

  /** The lowest number with which a restored history is accepted; 0 if there was no restore. */
  get numberWanted(): number {
    return this.regressed ? this.#historyNumber + 1 : 0;
  }

  /** Call before a request is sent. */
  begin(): RequestStart {
    return { seen: this.#seen, accepted: this.#accepted, historyNumber: this.#historyNumber };
  }

  /** Converts and checks the header of a linearizable answer to a request that was sent at `start`. */
  confirm(header: ResponseHeader | undefined, start: RequestStart): Header {
    const own = this.header(header);
    // A new history was accepted meanwhile. `start` or this answer belongs to the old one, so the checks are skipped.
    if (start.accepted !== this.#accepted) return own;
    const clusterId = header?.clusterId ?? 0n;
    this.#clusterId ??= clusterId;
    if (clusterId !== this.#clusterId) {
      this.#replaced = this.#regressedError(
        'another cluster answers at this address. Was the server started in another folder? ' +
          'If the cluster was restored from a backup,',
      );
    } else if (this.serverSendsHistory && own.historyNumber < start.historyNumber) {
      this.#replaced = this.#regressedError(
        'a server with an older history answers at this address. If the store was restored,',
      );
    } else if (own.revision < start.seen) {
      const how = `its revision is ${own.revision}, and was ${start.seen} before`;
      this.#regressed = this.#regressedError(`the cluster was restored from older data (${how}):`);
    } else {
      this.#replaced = undefined;
    }
    // This request was sent, so it may have been applied. Later ones are refused before they are sent.
    if (this.regressed) throw withOutcome(this.regressed, 'unknown');
    if (own.revision > this.#seen) this.#seen = own.revision;
    this.#highestToken = Math.max(this.#highestToken, tokenAt(own, own.revision));
    return own;
  }

  /** Converts the header of a watch, a renewal or a serializable read. It may be old, so it is not checked. */
  header(header: ResponseHeader | undefined): Header {
    const own = headerToModel(header);
    if (!this.serverSendsHistory) return this.headerAt(own.revision);
    // Only `accept` adopts the number of a replacement history. Adopting it earlier would raise `numberWanted`.
    if (own.historyNumber > this.#historyNumber && this.#continuesWith(header))
      this.#historyNumber = own.historyNumber;
    return own;
  }

  /** Adds the stored history number and offset to a revision of etcd. */
  headerAt(revision: Revision): Header {
    const historyNumber = this.#historyNumber;
    return this.#tokenOffset
      ? { revision, historyNumber, tokenOffset: this.#tokenOffset }
      : { revision, historyNumber };
  }

  #continuesWith(header: ResponseHeader | undefined): boolean {
    const isSameCluster = this.#clusterId === undefined || header?.clusterId === this.#clusterId;
    return isSameCluster && !this.regressed && headerToModel(header).revision >= this.#seen;
  }

  /** Sets the history number and the token offset from the current value of their key. */
  adoptHistory(kv: StoredHistory | undefined): void {
    this.#storedHistory = kv?.value;
    const { historyNumber, tokenOffset } = decodeHistory(kv);
    if (historyNumber < this.#historyNumber) return;
    this.#historyNumber = historyNumber;
    this.#tokenOffset = tokenOffset;
  }

  /**
   * A comparison that fails if the history number was raised since this client read it. It compares the value, because
   * the key's revision may repeat after a restore.
   */
  historyUnchanged(): Compare {
    const value = this.#storedHistory;
    if (value) return { key: HISTORY_KEY, target: 'value', result: '=', value };
    return { key: HISTORY_KEY, target: 'mod', result: '=', value: 0 };
  }

  /** Accepts the current history after its number was raised. */
  accept(header: ResponseHeader | undefined): void {
    this.#regressed = undefined;
    this.#replaced = undefined;
    this.#accepted++;
    this.#clusterId = header?.clusterId;
    this.#seen = headerToModel(header).revision;
    this.header(header);
  }

  #regressedError(what: string): HoldfastError {
    const message = `${what} run holdfast store advance --above ${this.#highestToken}`;
    return new HoldfastError('history-regressed', message);
  }
}
