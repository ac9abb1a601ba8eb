/** One connection, which runs one query at a time. It opens on demand, and closes when it is idle or seems dead. */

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
 * After a caller gives up, the server gets this long to answer before the connection is closed. A new connection is
 * expensive.
 */
const GRACE_MS = 100;
const IDLE_MS = 10_000;
/** If the idle timer is this late, the process was frozen. A load balancer may have dropped the connection meanwhile. */
const FROZEN_MS = 2_000;
const URGENT = { group: 'urgent', member: {} };

export interface QueryOptions {
  readonly values?: readonly unknown[];
  /** Prepares the statement under this name. */
  readonly name?: string | undefined;
  readonly signal?: AbortSignal | undefined;
  /** The connection counts as dead if the query runs longer. */
  readonly limitMs?: number | undefined;
  /**
   * Urgent queries have a queue of their own, which alternates with that of the others. If the query ahead of an urgent
   * one still runs when `signal` aborts, the connection counts as dead.
   */
  readonly isUrgent?: boolean;
}

interface Owner {
  /** Returns whether the connection must stay open although it is idle. */
  isNeeded(): boolean;
  onNotification(payload: string): void;
  /** Called when the connection has ended. Notifications may have been missed, and no more will come. */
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
  /** Counts the calls of `disconnect`, so that a query which was queued before one does not connect again. */
  #disconnects = 0;
  #idleAtMs = Number.POSITIVE_INFINITY;
  #cancelTimer = (): void => {};

  constructor(connector: Connector, clock: Clock) {
    this.#connector = connector;
    this.#clock = clock;
  }

  /** The process id that the server or pooler has reported at the login. */
  get reportedPid(): number | undefined {
    return this.#client?.processID;
  }

  /** Whether the connection has logged in, and was not lost since. */
  get isOpen(): boolean {
    return this.#isOpen && !this.#wasFrozen;
  }

  /** Logs in, unless the connection is open. */
  async open(signal?: AbortSignal): Promise<void> {
    if (!this.isOpen) await this.query('', { signal, isUrgent: true });
  }

  /** Returns the column `reply` of the last statement. An empty text is not sent. */
  query(sql: string, options: QueryOptions = {}): Promise<string | undefined> {
    const { signal, isUrgent } = options;
    if (signal?.aborted) return Promise.reject(abortError(signal, 'rejected'));
    return new Promise((resolve, reject) => {
      const own: Running = { isSent: false, reject };
      const ahead = isUrgent ? this.#running : undefined;
      const giveUp = (): void => {
        reject(abortError(signal!, own.isSent ? 'unknown' : 'rejected'));
        // Only a query that was sent gets the short limit. A login keeps its own, because it may take longer than one
        // attempt of a caller.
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

  /** Makes the running and the queued queries fail. A later query connects again. */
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
        'pg-native hides the warning that a commit has not reached the standby: pass the URL, and unset NODE_PG_FORCE_NATIVE',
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
    // The socket is destroyed after `end`, because `end` alone would wait for a server that may be gone.
    client.end().catch(() => {});
    client.connection?.stream.destroy();
    this.owner?.onDisconnect();
  }

  #limit(ms: number): void {
    this.#setTimer(ms, () => this.#disconnect(new Error('no answer came in time')));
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
  return new HoldfastError('unavailable', 'the idle client has closed its connection');
}
