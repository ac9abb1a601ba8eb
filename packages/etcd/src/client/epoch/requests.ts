/**
 * Reads and raises the cluster's epoch number, and retries requests that failed because it was
 * raised.
 */

import { type Clock, HoldfastError, type Token } from 'holdfast';
import { checkAdvance, tokenByClock, utf8 } from 'holdfast/internal';
import type { RaiseOptions } from '../../kv/contract.ts';
import { EPOCH_KEY } from '../../kv/own-keys.ts';
import { tokenAt } from '../../kv/token.ts';
import type { Compare, Header, Revision, TxnRequest, TxnResult } from '../../kv/transaction.ts';
import type { Channel } from '../channel.ts';
import { revisionOf, toTxnMessage } from '../grpc/convert.ts';
import { RANGE, type ResponseHeader, TXN } from '../grpc/messages.ts';
import { type EpochRaised, epochIn, withEpoch } from './comparison.ts';
import { decodeEpoch, type Epoch, type StoredEpoch } from './epoch.ts';

/** How many times to attempt a request while other clients keep raising the epoch number. */
const ATTEMPTS = 8;
const EPOCH_NUMBER_MAX = 2 ** 15 - 1;

interface Found {
  readonly header: ResponseHeader | undefined;
  readonly stored: StoredEpoch | undefined;
}

export class EpochRequests {
  readonly #channel: Channel;
  readonly #epoch: Epoch;
  readonly #clock: Clock;
  readonly #onReplaced: () => void;
  #isChecking = false;

  /**
   * `onReplaced` is called when a new epoch may have started, which makes earlier revisions
   * meaningless.
   */
  constructor(channel: Channel, epoch: Epoch, clock: Clock, onReplaced: () => void) {
    this.#clock = clock;
    this.#channel = channel;
    this.#epoch = epoch;
    this.#onReplaced = onReplaced;
  }

  /**
   * Reads the newest revision and the current epoch number. Throws `epoch-regressed` if the
   * revision is below `seen`, unless the epoch number has been raised since.
   */
  async readLatestHeader(seen: Revision = 0, signal?: AbortSignal): Promise<Header> {
    const epoch = this.#epoch;
    const known = epoch.begin();
    const start = { ...known, seen: Math.max(seen, known.seen) };
    const { header, stored } = await this.#read(signal);
    const revision = revisionOf(header);
    const present = decodeEpoch(stored).epochNumber;
    // Compare with `start.epochNumber`, because another request may have adopted the new epoch
    // since `seen` was recorded.
    const isRestored =
      present > start.epochNumber && present >= epoch.epochNumber && revision < start.seen;
    if (epoch.regressed ? present >= epoch.numberWanted : isRestored) {
      this.#accept(header, stored);
    } else {
      epoch.confirm(header, start);
      this.#adopt(stored);
    }
    return { ...epoch.header(header), epochNumber: epoch.epochNumber };
  }

  /**
   * Checks in the background whether calls can resume after a suspected restore. It switches to the
   * next member first, because the current member may be the only one with the wrong data.
   */
  recheck(): void {
    if (this.#isChecking) return;
    this.#isChecking = true;
    this.#channel.failOver();
    this.readLatestHeader()
      .catch(() => {})
      .finally(() => {
        this.#isChecking = false;
      });
  }

  /**
   * Raises the epoch number to at least `epochNumber`, and later tokens to more than `above`. After
   * a restore, both also exceed anything that this client has seen.
   */
  async raise(epochNumber: number, { signal, above = 0 }: RaiseOptions): Promise<Header> {
    checkEpochNumber(epochNumber);
    checkAdvance(above);
    // Read the header first, to detect a restore that no earlier call noticed.
    await this.readLatestHeader().catch(() => {});
    const wanted = Math.max(epochNumber, this.#epoch.numberWanted);
    checkEpochNumber(wanted);
    const known = Math.max(above, this.#epoch.regressed ? this.#epoch.highestToken : 0);
    return this.#raiseKey(wanted, known, signal);
  }

  /** Sends a request that checks the epoch number, and retries if that number has increased. */
  async send<T extends object>(
    request: (epochNumber: Compare) => Promise<T | EpochRaised>,
  ): Promise<T> {
    for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
      const response = await request(this.#epoch.epochUnchanged());
      if (!('raisedEpoch' in response)) return response;
      this.#adopt(response.raisedEpoch);
    }
    throw new HoldfastError(
      'conflict',
      'The request failed because other clients keep raising the epoch number. Try again.',
    );
  }

  /** Sends a read-only transaction, and reads the current epoch number along with it. */
  async sendRead(
    request: TxnRequest,
    send: (request: TxnRequest) => Promise<TxnResult>,
  ): Promise<TxnResult> {
    const { header, succeeded, results } = await send(withEpoch(request));
    this.#adopt(epochIn(results.at(-1)));
    return {
      header: this.#epoch.headerAt(header.revision),
      succeeded,
      results: results.slice(0, -1),
    };
  }

  async #read(signal?: AbortSignal): Promise<Found> {
    const options = { effect: 'read', signal } as const;
    const { header, kvs } = await this.#channel.unary(RANGE, { key: EPOCH_KEY }, options);
    return { header, stored: kvs[0] };
  }

  async #raiseKey(wanted: number, above: Token, signal: AbortSignal | undefined): Promise<Header> {
    const key = EPOCH_KEY;
    for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
      const found = await this.#read(signal);
      const stored = decodeEpoch(found.stored);
      const newest = tokenAt(stored, revisionOf(found.header));
      if (stored.epochNumber >= wanted && newest >= above)
        return this.#raised(found.header, found.stored);
      // Always raise the epoch number when the offset changes, so that all of a session's tokens
      // use the same offset.
      const epochNumber = Math.max(wanted, stored.epochNumber + 1);
      const next = Math.max(newest, above, tokenByClock(this.#clock.wall()));
      const value = utf8(`${epochNumber} ${stored.tokenOffset + next - newest}`);
      const modRevision = found.stored?.modRevision ?? 0;
      const request = toTxnMessage({
        compare: [{ key, target: 'mod', result: '=', value: modRevision }],
        success: [{ type: 'put', key, value }],
      });
      const options = { effect: 'write', signal } as const;
      const { header, succeeded } = await this.#channel.unary(TXN, request, options);
      const revision = revisionOf(header);
      if (succeeded) return this.#raised(header, { value, modRevision: revision });
    }
    throw new HoldfastError(
      'conflict',
      'The request failed because other clients keep raising the epoch number. Try again.',
    );
  }

  #raised(header: ResponseHeader | undefined, kv: StoredEpoch | undefined): Header {
    if (this.#epoch.regressed) this.#accept(header, kv);
    else this.#epoch.adoptEpoch(kv);
    return this.#epoch.header(header);
  }

  #accept(header: ResponseHeader | undefined, kv: StoredEpoch | undefined): void {
    this.#epoch.accept(header);
    this.#epoch.adoptEpoch(kv);
    this.#onReplaced();
  }

  /**
   * Adopts the stored epoch number. If it's higher than ours, another client raised it, probably
   * after a restore.
   */
  #adopt(kv: StoredEpoch | undefined): void {
    const { epochNumber } = this.#epoch;
    this.#epoch.adoptEpoch(kv);
    if (this.#epoch.epochNumber > epochNumber) this.#onReplaced();
  }
}

function checkEpochNumber(epochNumber: number): void {
  if (Number.isInteger(epochNumber) && epochNumber >= 0 && epochNumber <= EPOCH_NUMBER_MAX) return;
  throw new HoldfastError(
    'invalid-argument',
    `The epoch number must be an integer from 0 to ${EPOCH_NUMBER_MAX}, but got ${epochNumber}.`,
  );
}
