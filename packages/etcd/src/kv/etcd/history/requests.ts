/** Reads and raises the history number of the cluster, and repeats requests that fail because it was raised. */

import { type Clock, HoldfastError, type Token } from 'holdfast';
import { checkRaise, revisionByClock, utf8 } from 'holdfast/internal';
import { headerToModel, txnToWire } from '../../../wire/messages/convert.ts';
import type { ResponseHeader } from '../../../wire/messages/gen/rpc.ts';
import { AuthorityService, KVService } from '../../../wire/messages/methods.ts';
import type { RaiseOptions } from '../../contract.ts';
import { HISTORY_KEY } from '../../model/own-keys.ts';
import { tokenAt } from '../../model/token.ts';
import type { Compare, Header, Revision, TxnRequest, TxnResult } from '../../model/transaction.ts';
import type { Channel } from '../channel.ts';
import { type HistoryRaised, historyIn, withHistory } from './comparison.ts';
import { decodeHistory, type History, type StoredHistory } from './history.ts';

/** How often a request is sent again because another client raised the history number meanwhile. */
const ATTEMPTS = 8;

interface Found {
  readonly header: ResponseHeader | undefined;
  readonly stored: StoredHistory | undefined;
}

export class HistoryRequests {
  readonly #channel: Channel;
  readonly #history: History;
  readonly #clock: Clock;
  readonly #onReplaced: () => void;
  #isChecking = false;

  /**
   * `onReplaced` is called when the history may have been replaced, so that earlier revisions are
   * meaningless.
   */
  constructor(channel: Channel, history: History, clock: Clock, onReplaced: () => void) {
    this.#clock = clock;
    this.#channel = channel;
    this.#history = history;
    this.#onReplaced = onReplaced;
  }

  /**
   * Reads the newest revision and the current history number. Fails with `history-regressed` if the revision is below `seen`, until
   * the history number is raised.
   */
  async readEnd(seen: Revision = 0, signal?: AbortSignal): Promise<Header> {
    const history = this.#history;
    const known = history.begin();
    const start = { ...known, seen: Math.max(seen, known.seen) };
    const { header, stored } = await this.#read(signal);
    const { revision, historyNumber } = headerToModel(header);
    const present = history.serverSendsHistory
      ? historyNumber
      : decodeHistory(stored).historyNumber;
    // Compares with `start.historyNumber`: another request may have adopted the new history meanwhile, but `seen` predates it.
    const isRestored =
      present > start.historyNumber && present >= history.historyNumber && revision < start.seen;
    if (history.regressed ? present >= history.numberWanted : isRestored) {
      this.#accept(header, stored);
    } else {
      history.confirm(header, start);
      this.#adopt(stored);
    }
    return { ...history.header(header), historyNumber: history.historyNumber };
  }

  /**
   * Checks in the background whether calls may continue (`History`). They are refused until then. Switches
   * to the next member, because the wrong history may be limited to the current member.
   */
  recheck(): void {
    if (this.#isChecking) return;
    this.#isChecking = true;
    this.#channel.moveOn();
    this.readEnd()
      .catch(() => {})
      .finally(() => {
        this.#isChecking = false;
      });
  }

  /** Raises the history number to at least `historyNumber`, and tokens to `above`; both also above a history that was replaced. */
  async raise(historyNumber: number, { signal, above = 0 }: RaiseOptions): Promise<Header> {
    checkRaise(historyNumber, above);
    // Notices a restore that no earlier call has noticed.
    await this.readEnd().catch(() => {});
    const wanted = Math.max(historyNumber, this.#history.numberWanted);
    checkRaise(wanted);
    const known = Math.max(above, this.#history.regressed ? this.#history.highestToken : 0);
    if (!this.#history.serverSendsHistory) return this.#raiseKey(wanted, known, signal);
    const { header } = await this.#channel.unary(
      AuthorityService.RaiseHistory,
      { historyNumber: wanted, above: known },
      { effect: 'write', signal },
    );
    return this.#raised(header, undefined);
  }

  /** Sends a request that compares the history number, and repeats it if that number rose meanwhile. */
  async send<T extends object>(
    request: (historyNumber: Compare) => Promise<T | HistoryRaised>,
  ): Promise<T> {
    for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
      const answer = await request(this.#history.historyUnchanged());
      if (!('raisedHistory' in answer)) return answer;
      this.#adopt(answer.raisedHistory);
    }
    throw new HoldfastError('conflict', 'other clients keep raising the history number; try again');
  }

  /** Sends a transaction that only reads. The header of the answer has the current history number. */
  async sendRead(
    request: TxnRequest,
    send: (request: TxnRequest) => Promise<TxnResult>,
  ): Promise<TxnResult> {
    const asked = withHistory(request);
    if (!asked) return await send(request);
    const { header, succeeded, results } = await send(asked);
    this.#adopt(historyIn(results.at(-1)));
    return {
      header: this.#history.headerAt(header.revision),
      succeeded,
      results: results.slice(0, -1),
    };
  }

  async #read(signal?: AbortSignal): Promise<Found> {
    const options = { effect: 'read', signal } as const;
    if (this.#history.serverSendsHistory) {
      // Raising the history number to 0 changes nothing, and needs no access to any key.
      const { header } = await this.#channel.unary(
        AuthorityService.RaiseHistory,
        { historyNumber: 0 },
        options,
      );
      return { header, stored: undefined };
    }
    const { header, kvs } = await this.#channel.unary(
      KVService.Range,
      { key: HISTORY_KEY },
      options,
    );
    return { header, stored: kvs[0] };
  }

  async #raiseKey(wanted: number, above: Token, signal: AbortSignal | undefined): Promise<Header> {
    const key = HISTORY_KEY;
    for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
      const found = await this.#read(signal);
      const stored = decodeHistory(found.stored);
      const newest = tokenAt(stored, headerToModel(found.header).revision);
      if (stored.historyNumber >= wanted && newest >= above)
        return this.#raised(found.header, found.stored);
      // The offset changes only with the history number, so that all tokens of a session have the same one.
      const historyNumber = Math.max(wanted, stored.historyNumber + 1);
      const next = Math.max(newest, above, revisionByClock(this.#clock.wall()));
      const value = utf8(`${historyNumber} ${stored.tokenOffset + next - newest}`);
      const modRevision = found.stored?.modRevision ?? 0;
      const request = txnToWire({
        compare: [{ key, target: 'mod', result: '=', value: modRevision }],
        success: [{ type: 'put', key, value }],
      });
      const options = { effect: 'write', signal } as const;
      const { header, succeeded } = await this.#channel.unary(KVService.Txn, request, options);
      const { revision } = headerToModel(header);
      if (succeeded) return this.#raised(header, { value, modRevision: revision });
    }
    throw new HoldfastError('conflict', 'other clients keep raising the history number; try again');
  }

  #raised(header: ResponseHeader | undefined, kv: StoredHistory | undefined): Header {
    if (this.#history.regressed) this.#accept(header, kv);
    else this.#history.adoptHistory(kv);
    return this.#history.header(header);
  }

  #accept(header: ResponseHeader | undefined, kv: StoredHistory | undefined): void {
    this.#history.accept(header);
    this.#history.adoptHistory(kv);
    this.#onReplaced();
  }

  /** Adopts the stored history number. If it is higher, another client has raised it, probably after a restore. */
  #adopt(kv: StoredHistory | undefined): void {
    const { historyNumber } = this.#history;
    this.#history.adoptHistory(kv);
    if (this.#history.historyNumber > historyNumber) this.#onReplaced();
  }
}
