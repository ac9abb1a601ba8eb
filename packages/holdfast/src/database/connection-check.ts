/**
 * Asks the database about a transaction from a second connection. After a failover, or when a router drops a connection, no
 * error may ever arrive, so that's the only way to tell a dead connection from a slow statement.
 */
import { type Clock, sleep } from '../base/clock.ts';
import { POOL_WAIT_MS, RESPONSE_MS_MAX } from './beside-pool.ts';

/** Two ways to ask the database whether something still exists. */
export interface Lookup {
  inPool(): Promise<boolean>;
  /** Uses a new connection, which it closes when the signal aborts. Undefined if the client hides its settings. */
  readonly besidePool: ((signal: AbortSignal, onLogin: OnLogin) => Promise<boolean>) | undefined;
}

/** Reports a login's progress. A login that the server rejects is `answered` too. */
export type OnLogin = (state: 'sent' | 'answered') => void;

/** What we can see of an open transaction's connection. */
export interface WatchedConnection {
  /** Looks for the transaction on the server. */
  readonly lookup?: Lookup;
  /** Whether the transaction may be waiting for a response. */
  isBusy(): boolean;
  /** Returns a number that grows whenever the connection shows a sign of life. */
  countResponses(): number;
  /** Fails the open transaction and its running statements, and closes the connection if the client allows that. */
  giveUp?(): void;
}

export type Verdict =
  | 'alive'
  | 'gone'
  /** For ten seconds, the pool didn't respond, and the server neither accepted nor rejected a login. */
  | 'unreachable'
  /** We couldn't ask, or the server is too busy to respond. A partition can look like this too. */
  | 'unknown';

/**
 * Runs the lookup, and calls `report` within ten seconds. After `unknown`, it calls `report` again if the pool eventually
 * responds with `gone`. Returns a function that cancels the check.
 */
export function checkConnection(
  clock: Clock,
  lookup: Lookup | undefined,
  report: (verdict: Verdict) => void,
): () => void {
  const asking = new AbortController();
  const { signal } = asking;
  let login: Parameters<OnLogin>[0] | undefined;
  let isOver = false;
  const finish = (verdict: Verdict): void => {
    if (isOver || (signal.aborted && verdict !== 'gone')) return;
    isOver = verdict !== 'unknown';
    asking.abort();
    report(verdict);
  };
  const onResponse = (exists: boolean): void => finish(exists ? 'alive' : 'gone');

  const askBesidePool = async (): Promise<void> => {
    // Keep trying if the login fails, because a brief network fault doesn't mean that we're cut off.
    do {
      await sleep(clock, POOL_WAIT_MS, signal);
      await lookup?.besidePool?.(signal, (state) => (login = state)).then(onResponse, ignore);
    } while (login === 'sent');
  };
  const timeOut = async (): Promise<void> => {
    // Wait in steps, so that a blocked event loop doesn't use up the time.
    for (let ms = 0; ms < RESPONSE_MS_MAX; ms += POOL_WAIT_MS)
      await sleep(clock, POOL_WAIT_MS, signal);
    finish(login === 'sent' ? 'unreachable' : 'unknown');
  };
  lookup?.inPool().then(onResponse, ignore);
  askBesidePool().catch(ignore);
  timeOut().catch(ignore);
  return () => {
    isOver = true;
    asking.abort();
  };
}

/** A request that fails proves nothing about the transaction, and a `sleep` only rejects once the check is over. */
function ignore(): void {}
