/**
 * Sends requests to the script in `lua/`. The script caps how much it does per call, so one request
 * may take several calls.
 */
import { onAbort } from '../../base/abort.ts';
import type { Clock } from '../../base/clock.ts';
import { warnOnce } from '../../base/node/warn-once.ts';
import { compareText } from '../../base/text.ts';
import { backendClosed, HoldfastError } from '../../model/errors.ts';
import { WARNING_CODE } from '../../model/redis/info.ts';
import {
  type Batch,
  type Page,
  type PrefixQuery,
  type Properties,
  type Queue,
  type SessionId,
  type Status,
  type StoredRecord,
  sessionEnded,
} from '../contract.ts';
import type { CallOptions, Database } from '../database/database.ts';
import type { Calls, LockRequestState, Reply } from '../database/protocol.ts';
import { Subscriptions } from '../database/subscriptions.ts';
import { checkServer, INFO_WARNING } from './check-server.ts';
import { RedisConnection } from './connection.ts';
import type { Connector } from './link.ts';
import type { Names } from './names.ts';
import { runScript } from './script.ts';
import { toResults, toShortBatch } from './short-batch.ts';

export interface RedisSettings {
  readonly connector: Connector;
  readonly clock: Clock;
  readonly channel: string;
  readonly names: Names;
  readonly backendId: string;
  readonly replicas: number;
  readonly acceptLoss: boolean;
}

/**
 * The state that Redis last reported. Every request echoes it, so the script can detect data loss.
 */
interface Seen {
  readonly backendId: string;
  readonly epoch?: string;
  token?: number;
  /** When the reply was sent, according to the Redis server's clock. */
  readonly atMs?: number;
  readonly ttlMs?: number;
}

/** Maximum lock names per poll. Above this, a poll pages through all of the session's requests. */
const POLLED_NAMES_MAX = 100;
/** Request types that wait for the configured number of replicas to confirm their changes. */
const REPLICATED: ReadonlySet<keyof Calls> = new Set(['open', 'renew', 'apply', 'epoch']);
/** How long to skip `INFO` after it fails, because Redis logs every denied command. */
const INFO_RETRY_MS = 3_600_000;
/** How many recently active sessions to track. We need a cap, because we don't see every expiry. */
const SESSIONS_MAX = 4_096;

export class RedisDatabase implements Database {
  properties: Properties;
  readonly subscriptions: Subscriptions = new Subscriptions();
  readonly clock: Clock;
  readonly channel: string;
  readonly #settings: RedisSettings;
  #connection: RedisConnection | undefined;
  /** A second connection for notifications. The two connections fail independently. */
  #subscriber:
    | { readonly connection: RedisConnection; readonly listening: Promise<void> }
    | undefined;
  #seen: Seen;
  /** Each session's last acknowledged batch number. Renewal fails if Redis has lost that batch. */
  readonly #lastBatches = new Map<SessionId, number>();
  /** Undefined until `INFO` fails for the first time. */
  #retryInfoAtMs: number | undefined;
  #isChecked = false;
  #isClosed = false;

  constructor(settings: RedisSettings) {
    this.properties = { name: 'redis', allowsPermanentRecords: settings.acceptLoss };
    this.clock = settings.clock;
    this.channel = settings.channel;
    this.#settings = settings;
    this.#seen = { backendId: settings.backendId };
  }

  call<T extends keyof Calls>(
    type: T,
    request: Calls[T][0],
    { signal }: CallOptions = {},
  ): Promise<Reply<Calls[T][1]>> {
    if (type === 'notices') return this.#readNotices(request as Calls['notices'][0]);
    if (type === 'changes') return this.#readChanges(request as Calls['changes'][0]);
    if (!('prefix' in request)) return this.#send(type, request, signal);
    // Compare `after` with the prefix here, because Lua would use the server's locale.
    const { prefix, after = '', limit } = request as PrefixQuery;
    const query = { prefix, after: compareText(after, prefix) < 0 ? undefined : after, limit };
    return type === 'queues' ? this.#readQueues(query, signal) : this.#send(type, query, signal);
  }

  /**
   * Checks that the server is suitable for locks, and adds any warnings to `properties`. Throws
   * `unsupported` or `permission-denied` if it isn't suitable, and passes on server errors.
   */
  async check(signal?: AbortSignal): Promise<Status> {
    const eviction = await this.#connect().use((link) => checkServer(link, this.#settings), signal);
    const { response } = await this.call('status', {}, { signal });
    const warning = [this.#retryInfoAtMs && INFO_WARNING, eviction].filter(Boolean).join(' ');
    if (warning) this.properties = { ...this.properties, warning, warningCode: WARNING_CODE };
    this.#isChecked = true;
    return response;
  }

  listen(): Promise<unknown> {
    if (this.#subscriber?.connection.checkOpen()) return this.#subscriber.listening;
    const connection = this.#createConnection();
    this.#subscriber = { connection, listening: this.#subscribe(connection) };
    return this.#subscriber.listening;
  }

  disconnect(): void {
    for (const connection of [this.#connection, this.#subscriber?.connection])
      connection?.end(new Error('the connection was idle'));
  }

  close(): void {
    this.#isClosed = true;
    this.subscriptions.fail(backendClosed());
    this.#connection?.end(backendClosed());
    this.#subscriber?.connection.end(backendClosed());
  }

  #connect(): RedisConnection {
    if (!this.#connection?.checkOpen()) this.#connection = this.#createConnection();
    return this.#connection;
  }

  #createConnection(): RedisConnection {
    if (this.#isClosed) throw backendClosed();
    return new RedisConnection({ ...this.#settings, isNeeded: () => !this.subscriptions.isEmpty });
  }

  async #subscribe(connection: RedisConnection): Promise<void> {
    const { channel, subscriptions } = this;
    // Open the main connection first, in case the server only has room for one.
    await this.#connect()
      .use(async () => {})
      .catch((error) => {
        connection.end(error);
        throw error;
      });
    await connection.use((link) =>
      link.subscribe(channel, (text) => subscriptions.onNotification(text)),
    );
    // If this connection closes, the streams may have missed a notification and must reread.
    if (connection.ended.aborted) subscriptions.markAllStale();
    else onAbort(connection.ended, () => subscriptions.markAllStale());
  }

  async #send<T>(type: keyof Calls, request: object, signal?: AbortSignal): Promise<Reply<T>> {
    const replicas = REPLICATED.has(type) ? this.#settings.replicas : 0;
    for (;;) {
      const words = this.#encode(type, request);
      const callsInfo = !this.#retryInfoAtMs || this.clock.now() >= this.#retryInfoAtMs;
      const response = await this.#connect().use(
        (link) => runScript(link, words, { replicas, callsInfo }),
        signal,
      );
      if (response instanceof HoldfastError) throw response;
      if (typeof response === 'number') {
        this.#seen.token = Math.max(this.#seen.token ?? 0, response);
        this.#rememberBatch(request as Batch);
        return toShortReply(request as Batch, response) as Reply<T>;
      }
      const reply = JSON.parse(response);
      this.#remember(reply.seen);
      if (reply.hasInfoFailed) this.#suspendInfo();
      if (type === 'apply' && reply.response) this.#rememberBatch(request as Batch);
      // The script spent this call on pending maintenance, such as expiry, so resend the request.
      if (reply.response === false) continue;
      // If the original batch took the fast path, the response to a retry is just the token.
      if (typeof reply.response === 'number')
        return toShortReply(request as Batch, reply.response) as Reply<T>;
      if (reply.response === null) throw sessionEnded((request as { session: SessionId }).session);
      // The script hit its per-call limit before it had granted locks to all eligible waiters.
      // Those waiters don't know that, so this client calls the script again to finish the job.
      if (type === 'apply' && reply.dueMs === 0) this.#send('status', {}).catch(() => {});
      return reply;
    }
  }

  #encode(type: keyof Calls, request: object): string[] {
    const [seen, { keys }] = [this.#seen, this.#settings.names];
    const { lagMs } = this.#settings.connector;
    const short = type === 'apply' && toShortBatch(request as Batch, seen.token);
    if (short)
      return [...keys, JSON.stringify({ type, seen, lagMs, wait: short.wait }), ...short.words];
    const lastBatch =
      type === 'renew' ? this.#lastBatches.get((request as Calls['renew'][0]).session) : undefined;
    return [...keys, JSON.stringify({ type, seen, lagMs, lastBatch, ...request })];
  }

  #suspendInfo(): void {
    if (this.#isChecked && !this.#retryInfoAtMs) warnOnce(WARNING_CODE, INFO_WARNING);
    this.#retryInfoAtMs = this.clock.now() + INFO_RETRY_MS;
  }

  #rememberBatch({ session, number }: Batch): void {
    const batches = this.#lastBatches;
    batches.delete(session);
    batches.set(session, number);
    if (batches.size > SESSIONS_MAX) batches.delete(batches.keys().next().value!);
  }

  #remember(seen: Seen): void {
    const { epoch } = this.#seen;
    this.#seen = seen;
    if (!epoch || epoch === seen.epoch) return;
    // Reconnect the subscriber. It may still be on the old primary, which keeps responding to
    // pings.
    this.#subscriber?.connection.end(new Error('a new epoch started'));
    this.subscriptions.markAllStale();
  }

  async #readNotices({ session, names }: Calls['notices'][0]): Promise<Reply<Calls['notices'][1]>> {
    const notices: LockRequestState[] = [];
    for (let after: string | undefined; ;) {
      const reply: Reply<{ notices: LockRequestState[]; after?: string }> = await this.#send(
        'notices',
        {
          session,
          after,
          names: names && names.length <= POLLED_NAMES_MAX ? names : undefined,
        },
      );
      notices.push(...reply.response.notices);
      after = reply.response.after;
      if (!after) return { response: { notices, ahead: 0 }, dueMs: reply.dueMs };
    }
  }

  async #readQueues(
    { prefix, after, limit }: PrefixQuery,
    signal?: AbortSignal,
  ): Promise<Reply<Page<Queue>>> {
    const items: Queue[] = [];
    for (;;) {
      const rest = { prefix, after: items.at(-1)?.name ?? after, limit: limit - items.length };
      const { response, dueMs } = await this.#send<Page<Queue>>('queues', rest, signal);
      items.push(...response.items);
      if (!response.hasMore || items.length >= limit)
        return { response: { ...response, items }, dueMs };
    }
  }

  /** Reads and merges every page of changes, because a single page isn't a consistent snapshot. */
  async #readChanges({ prefix, cursor }: Calls['changes'][0]): Promise<Reply<Calls['changes'][1]>> {
    const changes = new Map<string, StoredRecord | undefined>();
    for (let isWhole = false; ;) {
      const { response, dueMs } = await this.#send<Calls['changes'][1] & { hasMore: boolean }>(
        'changes',
        { prefix, cursor },
      );
      if (response.isWhole) changes.clear();
      for (const key of response.deleted) changes.set(key, undefined);
      for (const record of response.records) changes.set(record.key, record);
      isWhole ||= response.isWhole;
      cursor = response.cursor;
      if (response.hasMore) continue;
      const records = [...changes.values()].filter((record) => record !== undefined);
      const deleted = isWhole ? [] : [...changes.keys()].filter((key) => !changes.get(key));
      return { response: { epoch: response.epoch, cursor, isWhole, records, deleted }, dueMs };
    }
  }
}

function toShortReply(batch: Batch, token: number): Reply<Calls['apply'][1]> {
  return { response: { results: toResults(batch, token), notices: [] }, dueMs: null };
}
