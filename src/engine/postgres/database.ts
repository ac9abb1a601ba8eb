/**
 * Sends requests over two connections. The second is only for renewals and for listening. Its requests expire no sessions
 * and lock no names, so a renewal never waits behind a batch.
 */
import type { Clock } from '../../base/clock.ts';
import { SERVER_ID } from '../../postgres/facts.ts';
import { engineClosed, HoldfastError, withOutcome } from '../../model/errors.ts';
import {
  type Batch,
  type Properties,
  type SessionId,
  type SessionRequest,
  sessionEnded,
} from '../contract.ts';
import type { CallOptions, Database } from '../database/database.ts';
import type { Calls, Reply } from '../database/protocol.ts';
import { Subscriptions } from '../database/subscriptions.ts';
import { Connection } from './connection.ts';
import type { Connector } from './driver.ts';
import { mayConcernOneOperation } from './faults.ts';
import { findFootprint } from './footprint.ts';
import { grantsSql } from './schema.ts';

const LOCK_MS_MAX = 1_000;
const TIDY_EVERY_MS = 5_000;
/** Sessions may expire unseen, so only those that were used last are remembered. */
const OWN_SESSIONS_MAX = 1_000;

/** What the opener of a session knows. */
interface OwnSession {
  /** The longest wait for a lock in the database. */
  readonly lockMs: number;
  /** The number of the last batch that was answered. */
  answered: number;
}

export interface DatabaseOptions {
  readonly connector: Connector;
  readonly main: Connection;
  readonly clock: Clock;
  readonly schema: string;
  readonly role: string;
  readonly channel: string | undefined;
  readonly pollMsMax: number;
}

export class PostgresDatabase implements Database {
  readonly properties: Properties = { name: 'postgres', isDurable: true };
  readonly topicLength = 256;
  readonly pollMsMax: number;
  readonly subscriptions: Subscriptions = new Subscriptions();
  readonly clock: Clock;
  readonly channel: string | undefined;
  readonly #options: DatabaseOptions;
  readonly #reserved: Connection;
  readonly #own = new Map<SessionId, OwnSession>();
  #listening: Promise<unknown> | undefined;
  #tidyAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: DatabaseOptions) {
    this.clock = options.clock;
    this.channel = options.channel;
    this.pollMsMax = options.pollMsMax;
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
    return this.#send(type, { session, ...own }, options);
  }

  listen(): Promise<unknown> | undefined {
    if (!this.channel) return undefined;
    this.#listening ??= this.#reserved.query(`listen ${this.channel}`).catch((error) => {
      this.#listening = undefined;
      throw error;
    });
    return this.#listening;
  }

  async locate(): Promise<{ schema: string; server: string }> {
    const { main, schema } = this.#options;
    return { schema, server: (await main.query(`select ${SERVER_ID} as reply`))! };
  }

  close(): void {
    this.subscriptions.fail(engineClosed());
    this.#options.main.close();
    this.#reserved.close();
  }

  async #open(request: SessionRequest, options?: CallOptions): Promise<Reply<Calls['open'][1]>> {
    // The client repeats a request after a quarter of the TTL. The first copy must have stopped waiting by then.
    const own = { answered: 0, lockMs: Math.ceil(Math.min(LOCK_MS_MAX, request.ttlMs / 5)) };
    const reply = await this.#send('open', { ...request, ...own }, options);
    this.#own.set(reply.answer.id, own);
    if (this.#own.size > OWN_SESSIONS_MAX) this.#own.delete(this.#own.keys().next().value!);
    return reply;
  }

  async #apply(
    { session, number, operations }: Batch,
    options?: CallOptions,
  ): Promise<Reply<Calls['apply'][1]>> {
    const own = this.#use(session);
    const request = { session, number, operations, ...own, ...findFootprint(operations) };
    const reply = await this.#send('apply', request, options).catch((error: HoldfastError) => {
      if (!mayConcernOneOperation(error)) throw error;
      return this.#send('apply', { ...request, mayRefuse: true }, options).catch((second) =>
        Promise.reject(withOutcome(second, 'unknown')),
      );
    });
    if (own) own.answered = number;
    return reply;
  }

  #use(session: SessionId): OwnSession | undefined {
    const own = this.#own.get(session);
    if (own && this.#own.delete(session)) this.#own.set(session, own);
    return own;
  }

  async #send<T extends keyof Calls>(
    type: T,
    request: object,
    options?: CallOptions,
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
