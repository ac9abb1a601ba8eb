/** Sends queries in autocommit mode on a `pg` connection. */
import type { EventEmitter } from 'node:events';
import { HoldfastError } from '../../../model/errors.ts';
import { isStandbyWarning, UNCONFIRMED_COMMIT } from '../../../postgres/facts.ts';
import { findServerError } from '../errors.ts';
import type { Query } from '../gate.ts';

/** The SQLSTATEs for a deadlock and a lock timeout. */
const BUSY = ['40P01', '55P03'];

export class AutocommitSession {
  /**
   * False while a query is pending, and after an error that might be specific to this connection,
   * such as one from a demoted primary.
   */
  isReusable = true;
  readonly #notices: EventEmitter;
  readonly #send: Query;

  constructor(notices: EventEmitter, send: Query) {
    this.#notices = notices;
    this.#send = send;
  }

  readonly query: Query = async (text) => {
    let isConfirmed = true;
    const onNotice = (notice: object): void => {
      isConfirmed &&= !isStandbyWarning(notice);
    };
    this.isReusable = false;
    this.#notices.on('notice', onNotice);
    try {
      const result = await this.#send(text);
      if (!isConfirmed)
        throw new HoldfastError('unavailable', UNCONFIRMED_COMMIT, { outcome: 'unknown' });
      this.isReusable = true;
      return result;
    } catch (error) {
      this.isReusable = BUSY.includes(findServerError(error)?.state ?? '');
      throw error;
    } finally {
      this.#notices.off('notice', onNotice);
    }
  };
}
