/**
 * Detects that the cluster was restored from a backup.
 *
 * A restored etcd has lower revisions and would grant the same tokens again. It is detected by another
 * cluster id, or by a linearizable answer with a lower revision than one that was seen before the request was
 * sent. Then all calls fail until this client or another one raises the era. See `era-guard.ts` for how the
 * era is stored.
 *
 * Another cluster id can also mean that a wrong server was started at the address. So calls also continue
 * when the cluster with the known id answers again, unless its own revision has decreased.
 */

import { HoldfastError, type Token } from 'holdfast';
import { type Bytes, text, tokenAt, withOutcome } from 'holdfast/internal';
import { headerToModel } from '../../../wire/messages/convert.ts';
import type { ResponseHeader } from '../../../wire/messages/gen/rpc.ts';
import { ERA_KEY } from '../../model/own-keys.ts';
import type { Compare, Header, KeyValue, Revision } from '../../model/transaction.ts';

/** The state of the client when it sent a request. */
export interface RequestStart {
  /** The newest revision that it had seen. */
  readonly seen: Revision;
  /** The number of restored histories that it had accepted. */
  readonly accepted: number;
  /** The newest era that it had seen. */
  readonly era: number;
}

/** The value of the era's key. */
export type StoredEra = Pick<KeyValue, 'value' | 'modRevision'>;

export function decodeEra(kv: StoredEra | undefined): { era: number; tokenOffset: number } {
  const [, era = 0, tokenOffset = 0] = (kv && /^(\d+) (\d+)$/.exec(text(kv.value))) ?? [];
  return { era: Number(era), tokenOffset: Number(tokenOffset) };
}

export class History {
  /** Whether the server sends its era in every header, as Holdfast servers do. */
  readonly serverSendsEra: boolean;
  #clusterId: bigint | undefined;
  #seen: Revision = 0;
  #era = 0;
  #tokenOffset = 0;
  #highestToken: Token = 0;
  #storedEra: Bytes | undefined;
  /** Set when the revision of the known cluster has decreased. Only a higher era clears it. */
  #regressed: HoldfastError | undefined;
  /** Set while the answers come from another cluster, or from a server with an older era than the client has seen. */
  #replaced: HoldfastError | undefined;
  #accepted = 0;

  constructor(serverSendsEra: boolean) {
    this.serverSendsEra = serverSendsEra;
  }

  get era(): number {
    return this.#era;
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

  /** The lowest era with which a restored history is accepted; 0 if there was no restore. */
  get eraWanted(): number {
    return this.regressed ? this.#era + 1 : 0;
  }

  /** Call before a request is sent. */
  begin(): RequestStart {
    return { seen: this.#seen, accepted: this.#accepted, era: this.#era };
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
    } else if (this.serverSendsEra && own.era < start.era) {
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
    if (!this.serverSendsEra) return this.headerAt(own.revision);
    // Only `accept` adopts the era of a replacement history. Adopting it earlier would raise `eraWanted`.
    if (own.era > this.#era && this.#continuesWith(header)) this.#era = own.era;
    return own;
  }

  /** Adds the stored era and offset to a revision of etcd. */
  headerAt(revision: Revision): Header {
    const era = this.#era;
    return this.#tokenOffset
      ? { revision, era, tokenOffset: this.#tokenOffset }
      : { revision, era };
  }

  #continuesWith(header: ResponseHeader | undefined): boolean {
    const isSameCluster = this.#clusterId === undefined || header?.clusterId === this.#clusterId;
    return isSameCluster && !this.regressed && headerToModel(header).revision >= this.#seen;
  }

  /** Sets the era and the token offset from the current value of their key. */
  adoptEra(kv: StoredEra | undefined): void {
    this.#storedEra = kv?.value;
    const { era, tokenOffset } = decodeEra(kv);
    if (era < this.#era) return;
    this.#era = era;
    this.#tokenOffset = tokenOffset;
  }

  /**
   * A comparison that fails if the era was raised since this client read it. It compares the value, because
   * the key's revision may repeat after a restore.
   */
  eraUnchanged(): Compare {
    const value = this.#storedEra;
    if (value) return { key: ERA_KEY, target: 'value', result: '=', value };
    return { key: ERA_KEY, target: 'mod', result: '=', value: 0 };
  }

  /** Accepts the current history after the era was raised. */
  accept(header: ResponseHeader | undefined): void {
    this.#regressed = undefined;
    this.#replaced = undefined;
    this.#accepted++;
    this.#clusterId = header?.clusterId;
    this.#seen = headerToModel(header).revision;
    this.header(header);
  }

  #regressedError(what: string): HoldfastError {
    const message = `${what} run holdfast advance --above ${this.#highestToken}`;
    return new HoldfastError('era-regressed', message);
  }
}
