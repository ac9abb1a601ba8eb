/**
 * Detects when the cluster has been restored from a backup.
 *
 * A restored etcd has lower revisions, so it would issue the same fencing tokens again. We look for
 * two signs: a different cluster ID, or a linearizable response with a lower revision than we had
 * seen before sending the request. After either one, all calls fail until some client raises the
 * epoch number. See `comparison.ts` for how that number is stored.
 *
 * A different cluster ID can also mean that the wrong server was started at this address. For that
 * reason, calls also resume when the original cluster responds again, as long as its revision
 * hasn't gone backward.
 */

import { HoldfastError, type Token } from 'holdfast';
import { withOutcome } from 'holdfast/backend';
import { type Bytes, text } from 'holdfast/internal';
import { EPOCH_KEY } from '../../kv/own-keys.ts';
import { tokenAt } from '../../kv/token.ts';
import type { Compare, Header, KeyValue, Revision } from '../../kv/transaction.ts';
import { revisionOf } from '../grpc/convert.ts';
import type { ResponseHeader } from '../grpc/messages.ts';

/** What the client knew when it sent a request. */
export interface RequestStart {
  /** The newest revision that the client had seen. */
  readonly seen: Revision;
  /** How many restores the client had accepted. */
  readonly accepted: number;
  /** The highest epoch number that the client had seen. */
  readonly epochNumber: number;
}

/** The stored value of the key that holds the epoch number. */
export type StoredEpoch = Pick<KeyValue, 'value' | 'modRevision'>;

export function decodeEpoch(kv: StoredEpoch | undefined): {
  epochNumber: number;
  tokenOffset: number;
} {
  const [, epochNumber = 0, tokenOffset = 0] = (kv && /^(\d+) (\d+)$/.exec(text(kv.value))) ?? [];
  return { epochNumber: Number(epochNumber), tokenOffset: Number(tokenOffset) };
}

export class Epoch {
  #clusterId: bigint | undefined;
  #seen: Revision = 0;
  #epochNumber = 0;
  #tokenOffset = 0;
  #highestToken: Token = 0;
  #storedEpoch: Bytes | undefined;
  /** Set when the cluster's revision has gone backward. Only a higher epoch number clears it. */
  #regressed: HoldfastError | undefined;
  /** Set while responses are coming from a different cluster than the one we first connected to. */
  #replaced: HoldfastError | undefined;
  #accepted = 0;

  get epochNumber(): number {
    return this.#epochNumber;
  }

  /** The highest token that this client has seen, in any epoch. */
  get highestToken(): Token {
    return this.#highestToken;
  }

  get regressed(): HoldfastError | undefined {
    return this.#regressed ?? this.#replaced;
  }

  /**
   * The lowest epoch number that lets this client continue after a restore, or 0 if it hasn't seen
   * one.
   */
  get numberWanted(): number {
    return this.regressed ? this.#epochNumber + 1 : 0;
  }

  /** Records what the client knows before it sends a request. Pass the result to `confirm`. */
  begin(): RequestStart {
    return { seen: this.#seen, accepted: this.#accepted, epochNumber: this.#epochNumber };
  }

  /**
   * Converts a linearizable response's header, and throws `epoch-regressed` if it shows a restore.
   * `start` is what `begin` returned before the request was sent.
   */
  confirm(header: ResponseHeader | undefined, start: RequestStart): Header {
    const own = this.header(header);
    // We accepted a new epoch while this request was in flight. Skip the checks, because either
    // `start` or this response belongs to the old epoch.
    if (start.accepted !== this.#accepted) return own;
    const clusterId = header?.clusterId ?? 0n;
    this.#clusterId ??= clusterId;
    if (clusterId !== this.#clusterId) {
      this.#replaced = this.#regressedError(
        'A different cluster is responding at this address. Check whether etcd was started with the wrong data directory. ' +
          'If the cluster was restored from a backup,',
      );
    } else if (own.revision < start.seen) {
      const how = `its revision dropped from ${start.seen} to ${own.revision}`;
      this.#regressed = this.#regressedError(
        `The cluster was restored from older data (${how}). To continue,`,
      );
    } else {
      this.#replaced = undefined;
    }
    // This request was already sent, so it may have been applied. Later requests are rejected
    // before they're sent.
    if (this.regressed) throw withOutcome(this.regressed, 'unknown');
    if (own.revision > this.#seen) this.#seen = own.revision;
    this.#highestToken = Math.max(this.#highestToken, tokenAt(own, own.revision));
    return own;
  }

  /**
   * Converts the header of a watch or renewal response. We don't check it for a restore, because it
   * can come from a lagging member.
   */
  header(header: ResponseHeader | undefined): Header {
    return this.headerAt(revisionOf(header));
  }

  /** Builds a header from an etcd revision, plus the current epoch number and token offset. */
  headerAt(revision: Revision): Header {
    const epochNumber = this.#epochNumber;
    return this.#tokenOffset
      ? { revision, epochNumber, tokenOffset: this.#tokenOffset }
      : { revision, epochNumber };
  }

  /** Updates the epoch number and token offset from the epoch key's current value. */
  adoptEpoch(kv: StoredEpoch | undefined): void {
    this.#storedEpoch = kv?.value;
    const { epochNumber, tokenOffset } = decodeEpoch(kv);
    if (epochNumber < this.#epochNumber) return;
    this.#epochNumber = epochNumber;
    this.#tokenOffset = tokenOffset;
  }

  /**
   * Returns a comparison that fails if the epoch number was raised since this client read it. It
   * compares the epoch key's value, because revisions can repeat after a restore.
   */
  epochUnchanged(): Compare {
    const value = this.#storedEpoch;
    if (value) return { key: EPOCH_KEY, target: 'value', result: '=', value };
    return { key: EPOCH_KEY, target: 'mod', result: '=', value: 0 };
  }

  /** Lets calls continue after a restore, once the epoch number has been raised. */
  accept(header: ResponseHeader | undefined): void {
    this.#regressed = undefined;
    this.#replaced = undefined;
    this.#accepted++;
    this.#clusterId = header?.clusterId;
    this.#seen = revisionOf(header);
  }

  #regressedError(what: string): HoldfastError {
    const message = `${what} run "holdfast store advance --above ${this.#highestToken}".`;
    return new HoldfastError('epoch-regressed', message);
  }
}
