/**
 * Sends requests to PostgreSQL over two connections. The reserved connection handles only renewals
 * and notifications. Its requests don't expire sessions or wait for lock names, so a renewal never
 * waits behind a batch.
 *
 * Opening a session opens both connections and keeps them open. If one can't be opened, the other
 * carries all requests.
 */
import type { Clock } from '../../base/clock.ts';
import { backendClosed, HoldfastError, withOutcome } from '../../model/errors.ts';
import type { Connector } from '../../postgres/driver.ts';
import { SERVER_ID } from '../../postgres/facts.ts';
import {
  type BackendLocation,
  type Batch,
  type LockRequestId,
  type Notice,
  type Properties,
  type SessionId,
  type SessionRequest,
  sessionEnded,
} from '../contract.ts';
import type { CallOptions, Database } from '../database/database.ts';
import type { Calls, Reply } from '../database/protocol.ts';
import { Subscriptions } from '../database/subscriptions.ts';
import { Confirmations } from './confirmations.ts';
import { PostgresConnection, type QueryOptions } from './connection.ts';
import { explainShortage, mayConcernOneOperation } from './faults.ts';
import { findFootprint, limitRequestedNames } from './footprint.ts';
import {
  LOCK_MS_MAX,
  OwnSession,
  type PlainResponse,
  TOPIC_LENGTH,
  toResults,
} from './own-session.ts';
import { grantsSql } from './schema.ts';

const TIDY_EVERY_MS = 5_000;
/** How many recently used sessions to track. We need a cap, because we don't see every expiry. */
const OWN_SESSIONS_MAX = 1_000;
const POOLER_WARNING =
  "PostgreSQL is behind a connection pooler or proxy. If long transactions use up the pooler's server connections, lease renewals will wait behind them and locks can be lost. Pass the direct URL to `connect`, or give Holdfast its own pool in the pooler.";

type Applied = Reply<Calls['apply'][1]>;

export interface DatabaseOptions {
  readonly connector: Connector;
  readonly main: PostgresConnection;
  readonly clock: Clock;
  readonly schema: string;
  readonly role: string;
  readonly channel: string | undefined;
  readonly pollMsMax: number;
}

export class PostgresDatabase implements Database {
  readonly properties: Properties;
  readonly topicLength: number = TOPIC_LENGTH;
  readonly pollMsMax: number;
  readonly subscriptions: Subscriptions = new Subscriptions();
  readonly clock: Clock;
  readonly channel: string | undefined;
  readonly #options: DatabaseOptions;
  readonly #main: PostgresConnection;
  readonly #reserved: PostgresConnection;
  readonly #own = new Map<SessionId, OwnSession>();
  #listening: Promise<unknown> | undefined;
  #listener: PostgresConnection | undefined;
  #tidyAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: DatabaseOptions) {
    this.properties = {
      name: 'postgres',
      allowsPermanentRecords: true,
      batchLength: limitRequestedNames,
      ...(!options.channel && { warning: POOLER_WARNING }),
    };
    this.clock = options.clock;
    this.channel = options.channel;
    this.pollMsMax = options.pollMsMax;
    this.#options = options;
    this.#main = options.main;
    this.#reserved = new PostgresConnection(options.connector, options.clock);
    const confirmations = new Confirmations(this.subscriptions, (session, ids) =>
      this.#confirm(session, ids),
    );
    for (const connection of [this.#main, this.#reserved]) {
      connection.owner = {
        isNeeded: () =>
          this.#hasLiveSession() || (connection === this.#listener && !this.subscriptions.isEmpty),
        onNotification: (payload) => confirmations.onNotification(payload),
        onDisconnect: () => {
          if (connection !== this.#listener) return;
          this.subscriptions.markAllStale();
          this.#listening = undefined;
          this.#listener = undefined;
        },
      };
    }
  }

  call<T extends keyof Calls>(
    type: T,
    request: Calls[T][0],
    options?: CallOptions,
  ): Promise<Reply<Calls[T][1]>> {
    if (type === 'apply') return this.#apply(request as Batch, options);
    if (type === 'open') return this.#open(request as SessionRequest, options);
    if (type !== 'renew' && type !== 'end') return this.#send(type, request, options);
    const { session } = request as Calls['end'][0];
    const own = this.#use(session);
    if (type === 'end') this.#own.delete(session);
    else if (own) own.neededUntilMs = this.clock.now() + own.ttlMs;
    return this.#send(type, { session, ...own?.fields }, options);
  }

  listen(): Promise<unknown> | undefined {
    if (!this.channel) return undefined;
    this.#listening ??= this.#choose(this.#reserved)
      .then((connection) => {
        this.#listener = connection;
        return connection.query(`listen ${this.channel}`);
      })
      .catch((error) => {
        this.#listening = undefined;
        throw error;
      });
    return this.#listening;
  }

  async locate(): Promise<Omit<BackendLocation, 'backendId'>> {
    const { schema, role } = this.#options;
    const server = await this.#query(this.#main, `select ${SERVER_ID} as reply`, {});
    return { schema, role, server: server! };
  }

  disconnect(): void {
    this.#main.disconnect();
    this.#reserved.disconnect();
  }

  close(): void {
    this.subscriptions.fail(backendClosed());
    this.#main.close();
    this.#reserved.close();
  }

  async #open(request: SessionRequest, options?: CallOptions): Promise<Reply<Calls['open'][1]>> {
    const own = new OwnSession(request);
    // Open the connections one at a time. If the role has only one connection left, PostgreSQL may
    // reject both of two simultaneous logins.
    for (const connection of [this.#main, this.#reserved])
      await this.#choose(connection, options?.signal).catch((error) =>
        Promise.reject(explainShortage(error)),
      );
    const reply = await this.#send('open', { ...request, ...own.fields }, options);
    // A session that outlives its process, such as a cooldown's, doesn't need to keep connections
    // open unless it's renewed.
    if (request.life === 'process') own.neededUntilMs = this.clock.now() + own.ttlMs;
    this.#own.set(reply.response.id, own);
    if (this.#own.size > OWN_SESSIONS_MAX) this.#own.delete(this.#own.keys().next().value!);
    return reply;
  }

  async #apply(batch: Batch, options?: CallOptions): Promise<Applied> {
    const { session, number, operations } = batch;
    const own = this.#use(session);
    const send = (mayReject: boolean): Promise<Applied> => {
      const request = { session, number, operations, mayReject, ...own?.fields };
      return this.#send('apply', { ...request, ...findFootprint(operations) }, options);
    };
    let reply: Applied;
    try {
      const plain = own && (await this.#applyPlain(own, batch, options));
      if (plain) return plain;
      reply = await send(false);
    } catch (error) {
      if (!mayConcernOneOperation(error as HoldfastError)) throw error;
      reply = await send(true).catch((second) => Promise.reject(withOutcome(second, 'unknown')));
    }
    own?.noteResponse(batch, reply.response.results, true);
    return reply;
  }

  /**
   * Tries the fast path in `sql/001j-plain-batches.sql`. Returns `undefined` if the batch needs the
   * general path or if cleanup is due.
   */
  async #applyPlain(
    own: OwnSession,
    batch: Batch,
    options?: CallOptions,
  ): Promise<Applied | undefined> {
    const values = this.clock.now() < this.#tidyAtMs && own.toPlain(batch);
    if (!values) return undefined;
    const sql = `call "${this.#options.schema}".serve_plain($1, $2, $3, $4, $5, $6, null)`;
    // Only prepare the statement on a direct connection (one that has a channel). A pooler would
    // leave the prepared statement behind on one of its server connections.
    const name = this.channel && 'holdfast_plain';
    const text = await this.#query(this.#main, sql, { values, name, isUrgent: true, ...options });
    if (!text) return undefined;
    const response: PlainResponse = JSON.parse(text);
    const results = toResults(batch.operations, response);
    own.noteResponse(batch, results, response.isFlushed);
    return { response: { results, notices: response.notices }, dueMs: response.dueMs };
  }

  async #confirm(session: SessionId, ids: readonly LockRequestId[]): Promise<Notice[]> {
    const sql = `select "${this.#options.schema}".confirm_notices($1, $2)::pg_catalog.text as reply`;
    const connection = this.#listener ?? this.#reserved;
    const options = { values: [session, ids], name: 'holdfast_confirm' };
    return JSON.parse((await this.#query(connection, sql, options))!);
  }

  /** Returns the session if this process opened it, and marks it as the most recently used. */
  #use(session: SessionId): OwnSession | undefined {
    const own = this.#own.get(session);
    if (own && this.#own.delete(session)) this.#own.set(session, own);
    return own;
  }

  #hasLiveSession(): boolean {
    const nowMs = this.clock.now();
    return [...this.#own.values()].some(({ neededUntilMs }) => nowMs < neededUntilMs);
  }

  async #send<T extends keyof Calls>(
    type: T,
    request: object,
    options?: CallOptions,
  ): Promise<Reply<Calls[T][1]>> {
    const isMain = type !== 'renew';
    const tidy = isMain && this.clock.now() >= this.#tidyAtMs;
    if (tidy) this.#tidyAtMs = this.clock.now() + TIDY_EVERY_MS;
    const values = [
      JSON.stringify({ type, tidy, expire: isMain, lockMs: LOCK_MS_MAX, ...request }),
    ];
    const isUrgent = type === 'open' || type === 'apply' || type === 'renew';
    const text = await this.#query(
      isMain ? this.#main : this.#reserved,
      `call "${this.#options.schema}".serve($1, null)`,
      { values, isUrgent, ...options },
    );
    const reply = JSON.parse(text!);
    if (reply.response === null) throw sessionEnded((request as { session: SessionId }).session);
    return reply;
  }

  async #query(
    usual: PostgresConnection,
    sql: string,
    options: QueryOptions,
  ): Promise<string | undefined> {
    const connection = usual.isOpen ? usual : await this.#choose(usual, options.signal);
    try {
      return await connection.query(sql, options);
    } catch (error) {
      throw this.#allowForRestore(error as HoldfastError);
    }
  }

  /** Opens the request's usual connection. If that fails, falls back to the other if it's open. */
  async #choose(usual: PostgresConnection, signal?: AbortSignal): Promise<PostgresConnection> {
    const other = usual === this.#main ? this.#reserved : this.#main;
    try {
      await usual.open(signal);
      return usual;
    } catch (error) {
      if (other.isOpen) return other;
      throw this.#allowForRestore(error as HoldfastError);
    }
  }

  /**
   * Turns errors about missing objects or privileges into transient errors. While a dump is being
   * restored, the schema's objects disappear and come back one at a time, and privileges come back
   * last.
   */
  #allowForRestore(error: HoldfastError): HoldfastError {
    const { code, message, outcome, cause } = error;
    if (code !== 'not-found' && code !== 'permission-denied') return error;
    const { schema, role } = this.#options;
    const advice = code === 'not-found' ? '' : ` If not, run: ${grantsSql(schema, role)}`;
    return new HoldfastError(
      'unavailable',
      `${message}. Is the database being restored?${advice}`,
      {
        outcome,
        cause,
      },
    );
  }
}
