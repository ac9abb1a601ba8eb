/**
 * Sends requests over two connections. The second is only for renewals and for listening. Its requests expire no sessions
 * and lock no names, so a renewal never waits behind a batch.
 */
import type { Clock } from '../../base/clock.ts';
import { engineClosed, HoldfastError } from '../../model/errors.ts';
import { type SessionId, sessionEnded } from '../contract.ts';
import { Connection, type QueryOptions } from './connection.ts';
import type { Connector } from './driver.ts';
import type { Calls, Reply } from './protocol.ts';
import { grantsSql } from './schema.ts';
import { Subscriptions } from './subscriptions.ts';

export const LOCK_MS_MAX = 1_000;
const TIDY_EVERY_MS = 5_000;
/** A notification is lost if its backend dies right after the commit, and `dueMs` misses a session that is just opening. So listeners also read this often. */
const RECHECK_MS = 5_000;

export interface DatabaseOptions {
  readonly connector: Connector;
  readonly main: Connection;
  readonly clock: Clock;
  readonly schema: string;
  readonly role: string;
  /** Absent behind a pooler. It is random, because any role may notify a channel that it knows. */
  readonly channel: string | undefined;
  readonly pollMsMax: number;
}

export class Database {
  readonly subscriptions: Subscriptions = new Subscriptions();
  readonly clock: Clock;
  readonly channel: string | undefined;
  readonly #options: DatabaseOptions;
  readonly #reserved: Connection;
  #listening: Promise<unknown> | undefined;
  #tidyAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: DatabaseOptions) {
    this.clock = options.clock;
    this.channel = options.channel;
    this.#options = options;
    this.#reserved = new Connection(options.connector, options.clock, {
      isNeeded: () => this.#listening !== undefined && !this.subscriptions.isEmpty,
      onNotification: (payload) => this.subscriptions.onNotification(payload),
      onDisconnect: () => {
        if (this.#listening) this.subscriptions.markAllStale();
        this.#listening = undefined;
      },
    });
  }

  async call<T extends keyof Calls>(
    type: T,
    request: Calls[T][0],
    options?: QueryOptions,
  ): Promise<Reply<Calls[T][1]>> {
    const { main, schema } = this.#options;
    const isMain = type !== 'renew' && type !== 'follow';
    const tidy = isMain && this.clock.now() >= this.#tidyAtMs;
    if (tidy) this.#tidyAtMs = this.clock.now() + TIDY_EVERY_MS;
    const values = [
      JSON.stringify({ type, tidy, expire: isMain, lockMs: LOCK_MS_MAX, ...request }),
    ];
    const isUrgent = type === 'open' || type === 'apply' || type === 'renew';
    const text = await (isMain ? main : this.#reserved)
      .query(`call "${schema}".serve($1, null)`, { values, isUrgent, ...options })
      .catch((error: HoldfastError) => Promise.reject(this.#allowForRestore(error)));
    const reply = JSON.parse(text!);
    if (reply.answer === null) throw sessionEnded((request as { session: SessionId }).session);
    return reply;
  }

  /** Resolves when notifications arrive. It returns the same promise until the connection is lost; none behind a pooler. */
  listen(): Promise<unknown> | undefined {
    if (!this.channel) return undefined;
    this.#listening ??= this.#reserved.query(`listen ${this.channel}`).catch((error) => {
      this.#listening = undefined;
      throw error;
    });
    return this.#listening;
  }

  /** The time until a stream that waits reads again. `pollMs` is what it wants if there are no notifications. */
  choosePause(dueMs: number | null | undefined, pollMs: number): number {
    const pauseMs = this.channel ? RECHECK_MS : Math.min(pollMs, this.#options.pollMsMax);
    return Math.max(1, Math.min(pauseMs, (dueMs ?? pauseMs) + 1));
  }

  close(): void {
    this.subscriptions.fail(engineClosed());
    this.#options.main.close();
    this.#reserved.close();
  }

  /** While a dump is restored, the parts of the schema disappear and come back one by one, and the rights last. */
  #allowForRestore(error: HoldfastError): HoldfastError {
    const { code, message, outcome, cause } = error;
    if (code !== 'not-found' && code !== 'permission-denied') return error;
    const { schema, role } = this.#options;
    const advice = code === 'not-found' ? '' : ` If not, run: ${grantsSql(schema, role)}`;
    return new HoldfastError('unavailable', `${message}. Is it being restored?${advice}`, {
      outcome,
      cause,
    });
  }
}
