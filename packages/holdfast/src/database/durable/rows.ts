/** Runs the transactions on the rows of one guard. Each reads its row first, so it is safe to repeat after any failure. */
import { linkAbort } from '../../base/abort.ts';
import { toHex } from '../../base/bytes.ts';
import { type Clock, sleep, waitAtMost } from '../../base/clock.ts';
import { deferred } from '../../base/deferred.ts';
import { systemRandom } from '../../base/node/system.ts';
import type { Client } from '../../client/client.ts';
import type { ClientContext } from '../../client/context.ts';
import type { GrantVerifier } from '../../guard/grants/grant-verifier.ts';
import type { GuardOptions } from '../../guard/grants/guard-options.ts';
import { type Duration, parseDuration, parseDurationStrict } from '../../model/duration.ts';
import { abortError, HoldfastError, invalidArgument, withOutcome } from '../../model/errors.ts';
import { checkName } from '../../model/names.ts';
import type { DurableWaitOptions } from '../../model/work.ts';
import { testAuthorities } from '../../test-authority.ts';
import { Turns } from '../turns.ts';
import type { Port, PortRequest, PortTransaction, Texts } from './port.ts';
import {
  listRows,
  parseRow,
  type Row,
  type RowQuery,
  rowKey,
  saveRow,
  sweepRows,
  TEST_PREFIX,
} from './table.ts';

export interface RowsOptions extends GuardOptions {
  /** For a command, which has no client. */
  readonly namespace?: string | undefined;
  readonly rememberFor?: Duration | undefined;
}

export interface Request extends PortRequest, DurableWaitOptions {}

type Step<Tx> = Pick<PortTransaction<Tx>, 'texts' | 'work'>;

export interface LockedRow<Tx, R extends Row> extends Step<Tx> {
  /** If there is no row, the transaction must save one or fail, because the lock may have left an empty one. */
  readonly row: R | undefined;
  save(next: Omit<R, 'kind' | 'name' | 'keepMs' | 'updatedAtMs'>): Promise<R>;
}

export const WAIT_MS = 60_000;
/** With `wait: 0`, the database still needs time to answer. */
const TRY_MS = 1_000;
const PAUSE_MS_MAX = 500;
/** The work itself may be what ends its transaction each time. */
const RUNS_MAX = 5;
const SWEEP_EVERY_MS = 60_000;
const CLOSE_MS_MAX = 5_000;
const TEMPORARY: readonly string[] = ['unavailable', 'conflict', 'deadline-exceeded'];

export class Rows<Tx> {
  readonly clock: Clock;
  readonly verifier: GrantVerifier;
  readonly options: RowsOptions;
  readonly context: ClientContext | undefined;
  /** Precedes each id in the name of its row. It keeps namespaces apart, and tests from the application and each other. */
  readonly prefix: string;
  readonly turns: Turns;
  readonly #port: Port<Tx>;
  readonly #keepMs: number;
  readonly #closing = new AbortController();
  readonly #pending = new Set<Promise<void>>();
  #sweepAtMs = -Infinity;

  constructor(port: Port<Tx>, verifier: GrantVerifier, options: RowsOptions) {
    this.clock = verifier.clock;
    this.verifier = verifier;
    this.options = options;
    this.context = (options.hf as Partial<Client> | undefined)?.context;
    const test = this.context && testAuthorities.get(this.context.engine.properties);
    this.prefix =
      (test ? `${TEST_PREFIX}${test}/` : '') + (this.context?.namespace ?? options.namespace ?? '');
    this.turns = new Turns(this.clock);
    this.#port = port;
    this.#keepMs = parseDurationStrict(options.rememberFor ?? '30d', 'rememberFor');
  }

  get closing(): AbortSignal {
    return this.#closing.signal;
  }

  /** Errors: `invalid-argument`, `closed`. */
  checkId(id: string): void {
    this.closing.throwIfAborted();
    checkName(id, this.context?.namespace ?? '');
  }

  /** Lets a writer recognize its own change of a row. */
  createWriteId(): string {
    return toHex(systemRandom.bytes(16));
  }

  /** Runs `change` on the locked row of an id. */
  async update<R extends Row, T>(
    { kind, id }: { readonly kind: R['kind']; readonly id: string },
    request: Request,
    change: (locked: LockedRow<Tx, R>) => Promise<T>,
  ): Promise<T> {
    const name = this.prefix + id;
    const result = await this.transact(id, request, async (step) => {
      const row = parseRow<R>(await step.texts.lock(rowKey(name)));
      if (row && row.kind !== kind)
        throw invalidArgument(
          `"${id}" is already an id of ${row.kind}(): choose another one for ${kind}()`,
        );
      const save = (next: object) =>
        saveRow(step.texts, row, {
          kind,
          name,
          keepMs: this.#keepMs,
          ...next,
          updatedAtMs: this.clock.wall(),
        } as R);
      return await change({ ...step, row, save });
    });
    void this.#sweepIfDue();
    return result;
  }

  list<R extends Row>(query: RowQuery, request: Request): Promise<R[]> {
    const prefix = this.prefix + (query.prefix ?? '');
    return this.transact(`the list of ${query.kind}s`, request, ({ texts }) =>
      listRows<R>(texts, { ...query, prefix }),
    );
  }

  /** Repeats a transaction until it commits. `wait` limits the time outside the user's work, whose errors are final. */
  async transact<T>(
    id: string,
    request: Request,
    body: (step: Step<Tx>) => Promise<T>,
  ): Promise<T> {
    const { clock } = this;
    const waitMs = parseWait(request.wait) ?? WAIT_MS;
    const { controller, signal, unlink } = linkAbort(request.signal);
    let failure: HoldfastError | undefined;
    const timeoutError = () => (failure?.code === 'unavailable' ? failure : waitError(id));
    const startWait = () =>
      waitMs === Infinity
        ? undefined
        : clock.wakeAt(clock.now() + waitMs, () => controller.abort(timeoutError()));
    let endWait = startWait();
    let runs = 0;
    let mayHaveCommitted = false;
    let last: { open: PortTransaction<Tx>; atMs: number; timeout?: HoldfastError } | undefined;
    const attempt = (endTurn: () => void) =>
      this.#port({ ...request, signal }, (open) => {
        open.onEnd(endTurn);
        const work: Step<Tx>['work'] = async (given) => {
          // Unless the database has restarted, work that has met the idle limit would block again.
          if (last?.timeout && ((await open.uptimeMs?.()) ?? 0) > clock.now() - last.atMs)
            throw last.timeout;
          endWait?.();
          mayHaveCommitted = false;
          last = { open, atMs: clock.now() };
          runs++;
          return await open.work(given);
        };
        return body({ texts: open.texts, work });
      });
    try {
      for (let pauseMs = 25; ; pauseMs = Math.min(2 * pauseMs, PAUSE_MS_MAX)) {
        const runsBefore = runs;
        try {
          return await this.turns.run(
            { key: `row ${id}`, name: id, signal, timeoutError },
            attempt,
          );
        } catch (error) {
          if (!HoldfastError.is(error) || last?.open.isWorkError(error) || error === last?.timeout)
            throw error;
          mayHaveCommitted ||= error.outcome === 'unknown';
          const canRetry = TEMPORARY.includes(error.code) && !signal.aborted && runs < RUNS_MAX;
          // A conflict is only a step of the wait, which may have ended during the rollback.
          const reason =
            signal.aborted && error.code === 'conflict' ? abortError(signal, 'rejected') : error;
          if (!canRetry) throw mayHaveCommitted ? withOutcome(reason, 'unknown') : reason;
          failure = error;
        }
        if (runs > runsBefore) {
          endWait = startWait();
          if (failure.code === 'deadline-exceeded') last!.timeout = failure;
        }
        // The next transaction reports an abort.
        await sleep(clock, pauseMs, signal).catch(() => {});
      }
    } finally {
      endWait?.();
      unlink();
    }
  }

  async pause(ms: number, signal: AbortSignal): Promise<void> {
    await sleep(this.clock, ms, signal).catch(() => Promise.reject(abortError(signal, 'rejected')));
  }

  /** Runs a task that `close` waits for. */
  async beforeClose<T>(task: () => Promise<T>): Promise<T> {
    const { promise, resolve } = deferred<void>();
    this.#pending.add(promise);
    try {
      return await task();
    } finally {
      this.#pending.delete(promise);
      resolve();
    }
  }

  /** Ends the jobs and the waits, and gives running calls of effects a moment to save their answers. */
  async close(): Promise<void> {
    this.#closing.abort(new HoldfastError('closed', 'the guard has been closed'));
    const finishTasks = async (): Promise<void> => {
      // The loop also meets the tasks that earlier ones add.
      for (const task of this.#pending) await task;
    };
    await waitAtMost(this.clock, CLOSE_MS_MAX, finishTasks());
  }

  /** After a failure, the rows stay until the next sweep. */
  async #sweepIfDue(): Promise<void> {
    const { clock } = this;
    if (clock.now() < this.#sweepAtMs || this.closing.aborted) return;
    this.#sweepAtMs = Infinity;
    const nowMs = clock.wall();
    const step = ({ texts }: { texts: Texts }) => sweepRows(texts, nowMs);
    await this.beforeClose(async () => {
      for (let hasMore = true; hasMore && !this.closing.aborted; )
        hasMore = await this.#port({}, step).catch(() => false);
    });
    this.#sweepAtMs = clock.now() + Math.min(SWEEP_EVERY_MS, this.#keepMs);
  }
}

export function parseWait(wait: Duration | undefined): number | undefined {
  if (wait === undefined || wait === Infinity) return wait;
  return parseDuration(wait, 'wait') || TRY_MS;
}

export function waitError(id: string): HoldfastError {
  const text = `"${id}": the wait has ended, because another caller is still at work, or the database does not answer`;
  return new HoldfastError('deadline-exceeded', text);
}
