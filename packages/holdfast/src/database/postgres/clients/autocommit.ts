/** Sends texts that commit by themselves, on a connection of `pg`. */
import type { EventEmitter } from 'node:events';
import { HoldfastError } from '../../../model/errors.ts';
import { isStandbyWarning, UNCONFIRMED_COMMIT } from '../../../postgres/facts.ts';
import { findServerError } from '../errors.ts';
import type { Query } from '../gate.ts';

/** A deadlock, and the end of a wait for a row. */
const BUSY = ['40P01', '55P03'];

export class AutocommitSession {
  /** False while a text has no answer, and after an error that another connection might not have, as on a former primary. */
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
