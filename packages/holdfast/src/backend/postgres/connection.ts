/**
 * A single PostgreSQL connection that runs one query at a time. It opens on demand, and closes when
 * it's idle or appears to be dead.
 */

import { onAbort } from '../../base/abort.ts';
import type { Clock } from '../../base/clock.ts';
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import { abortError, backendClosed, HoldfastError, withOutcome } from '../../model/errors.ts';
import type { Connector, PgClient } from '../../postgres/driver.ts';
import { flagAsOwn } from '../../postgres/driver.ts';
import { isStandbyWarning, UNCONFIRMED_COMMIT } from '../../postgres/facts.ts';
import { isConnectionUsable, toHoldfastError } from './faults.ts';

const RESPONSE_MS_MAX = 5_000;
/**
 * Reconnecting is expensive, so after a caller gives up, the server gets this much extra time to
 * respond before we close the connection.
 */
const GRACE_MS = 100;
const IDLE_MS = 10_000;
/**
 * If the idle timer is this late, the process was frozen, and a load balancer may have dropped the
 * connection in the meantime.
 */
const FROZEN_MS = 2_000;
const URGENT = 'urgent';

export interface QueryOptions {
  readonly values?: readonly unknown[];
  /** Prepares the statement under this name. */
  readonly name?: string | undefined;
  readonly signal?: AbortSignal | undefined;
  /** If the query takes longer than this, the connection is considered dead. */
  readonly limitMs?: number | undefined;
  /**
   * Urgent queries wait in a separate queue that takes turns with the regular one. If the query
   * ahead of an urgent query is still running when `signal` aborts, the connection is considered
   * dead.
   */
  readonly isUrgent?: boolean;
}

interface Owner {
  /** Returns whether the connection must stay open even though it's idle. */
  isNeeded(): boolean;
  onNotification(payload: string): void;
  /** Called after a disconnect. Notifications may have been missed, and no more will arrive. */
  onDisconnect(): void;
}

interface Running {
  isSent: boolean;
  reject(error: unknown): void;
}

type Rows = { readonly rows: readonly { readonly reply?: string }[] };

export class PostgresConnection {
  owner: Owner | undefined;
  readonly #connector: Connector;
  readonly #clock: Clock;
  readonly #turns = new ConcurrencyLimit(1);
  #client: PgClient | undefined;
  #running: Running | undefined;
  #isOpen = false;
  #isClosed = false;
  /** Counts calls to `disconnect`, so that queries queued before a disconnect don't reconnect. */
  #disconnects = 0;
  #idleAtMs = Number.POSITIVE_INFINITY;
  #cancelTimer = (): void => {};

  constructor(connector: Connector, clock: Clock) {
    this.#connector = connector;
    this.#clock = clock;
  }

  /** The process ID that the server or pooler reported at login. */
  get reportedPid(): number | undefined {
    return this.#client?.processID;
  }

  /** Whether the connection is logged in and hasn't been lost. */
  get isOpen(): boolean {
    return this.#isOpen && !this.#wasFrozen;
  }

  /** Logs in, unless the connection is already open. */
  async open(signal?: AbortSignal): Promise<void> {
    if (!this.isOpen) await this.query('', { signal, isUrgent: true });
  }

  /** Runs `sql` and returns the last statement's `reply` column. An empty string only connects. */
  query(sql: string, options: QueryOptions = {}): Promise<string | undefined> {
    const { signal, isUrgent } = options;
    if (signal?.aborted) return Promise.reject(abortError(signal, 'rejected'));
    return new Promise((resolve, reject) => {
      const own: Running = { isSent: false, reject };
      const ahead = isUrgent ? this.#running : undefined;
      const giveUp = (): void => {
        reject(abortError(signal!, own.isSent ? 'unknown' : 'rejected'));
        // Only shorten the timeout if a query was already sent. A login keeps its full timeout,
        // because it may take longer than one of the caller's attempts.
        if (this.#running?.isSent && (this.#running === own || this.#running === ahead))
          this.#limit(GRACE_MS);
      };
      const forget = signal && onAbort(signal, giveUp);
      const disconnects = this.#disconnects;
      const run = () =>
        disconnects === this.#disconnects
          ? this.#run(own, sql, options)
          : Promise.reject(idleError());
      this.#turns
        .run(run, signal, isUrgent ? URGENT : undefined)
        .finally(forget)
        .then(resolve, reject);
    });
  }

  /** Fails all running and queued queries. The next query reconnects. */
  disconnect(): void {
    this.#disconnects++;
    this.#disconnect(idleError());
  }

  close(): void {
    this.#isClosed = true;
    this.#cancelTimer();
    this.#disconnect(backendClosed());
  }

  async #run(running: Running, sql: string, options: QueryOptions): Promise<string | undefined> {
    if (this.#isClosed) throw backendClosed();
    if (this.#wasFrozen) this.#disconnect();
    this.#running = running;
    try {
      const response = await new Promise<Rows | Rows[]>((resolve, reject) => {
        running.reject = reject;
        this.#send(running, sql, options).then(resolve, reject);
      });
      return (Array.isArray(response) ? response.at(-1) : response)?.rows[0]?.reply;
    } catch (error) {
      if (HoldfastError.is(error))
        throw withOutcome(error, running.isSent ? 'unknown' : 'rejected');
      if (!running.isSent || !isConnectionUsable(error)) this.#disconnect(error);
      throw toHoldfastError(error, running.isSent);
    } finally {
      this.#running = undefined;
      if (!this.#isClosed) this.#closeWhenIdle();
    }
  }

  async #send(
    running: Running,
    sql: string,
    { values, name, signal, limitMs = RESPONSE_MS_MAX }: QueryOptions,
  ): Promise<Rows | Rows[]> {
    const client = this.#client ?? (await this.#connect());
    if (client !== this.#client) throw new Error('the connection was lost');
    this.#isOpen = true;
    if (signal?.aborted) throw abortError(signal, 'rejected');
    if (!sql) return [];
    running.isSent = true;
    this.#limit(limitMs);
    return (await client.query(name ? { name, text: sql } : sql, values)) as Rows | Rows[];
  }

  async #connect(): Promise<PgClient> {
    const client = flagAsOwn(this.#connector.create());
    if (!client.connection)
      throw new HoldfastError(
        'unsupported',
        "pg-native isn't supported, because it hides PostgreSQL's warning that a commit hasn't reached the standby. Pass the database URL instead, and unset NODE_PG_FORCE_NATIVE.",
      );
    this.#client = client;
    const onEnd = (error: unknown = new Error('the connection was closed')): void => {
      if (this.#client === client) this.#disconnect(error);
    };
    client.on('error', onEnd);
    client.on('end', onEnd);
    client.on('notice', (notice) => {
      if (isStandbyWarning(notice)) onEnd(new Error(UNCONFIRMED_COMMIT));
    });
    client.on('notification', ({ payload = '' }) => this.owner?.onNotification(payload));
    this.#limit(RESPONSE_MS_MAX);
    const connecting = client.connect();
    client.unref?.();
    await connecting;
    await this.#connector.onConnect?.(client);
    return client;
  }

  #disconnect(reason?: unknown): void {
    const client = this.#client;
    if (!client) return;
    this.#client = undefined;
    this.#isOpen = false;
    this.#running?.reject(reason);
    // Destroy the socket too, because `end` alone would wait for a server that may be gone.
    client.end().catch(() => {});
    client.connection?.stream.destroy();
    this.owner?.onDisconnect();
  }

  #limit(ms: number): void {
    this.#setTimer(ms, () => this.#disconnect(new Error('timed out waiting for a response')));
  }

  get #wasFrozen(): boolean {
    return !this.#running && this.#clock.now() > this.#idleAtMs + FROZEN_MS;
  }

  #closeWhenIdle(): void {
    this.#idleAtMs = this.#clock.now() + IDLE_MS;
    this.#setTimer(IDLE_MS, () =>
      this.owner?.isNeeded() && !this.#wasFrozen ? this.#closeWhenIdle() : this.#disconnect(),
    );
  }

  #setTimer(ms: number, fire: () => void): void {
    this.#cancelTimer();
    this.#cancelTimer = this.#clock.wakeAt(this.#clock.now() + ms, fire, true);
  }
}

function idleError(): HoldfastError {
  return new HoldfastError('unavailable', 'The client closed its connection because it was idle.');
}
