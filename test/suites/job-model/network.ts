/**
 * Puts a simulated network between Holdfast and a real database. This is the only file in the job
 * model that depends on Holdfast's internals, and the model's checks never see the statements that
 * pass through it.
 *
 * A transaction runs as one event, so the database's own locking isn't exercised. The `jobs` and
 * `ordering` proofs cover that with real processes.
 */
import { systemRandom } from '../../../packages/holdfast/src/base/node/system.ts';
import { Transaction } from '../../../packages/holdfast/src/database/transaction.ts';
import { HoldfastError } from '../../../packages/holdfast/src/index.ts';
import type { Run, Store } from '../../../packages/holdfast/src/jobs/store/contract.ts';
import type { Statement } from '../../../packages/holdfast/src/jobs/store/statements.ts';
import { Tables } from '../../../packages/holdfast/src/jobs/store/tables.ts';
import { Process, type Simulation, type Trap } from './simulation.ts';

interface Message<T> {
  readonly kind: 'read' | 'write' | 'renewal' | 'sweep' | 'transaction';
  /**
   * Marks a write that has more rows to go. The server continues with those even if the sender is
   * frozen.
   */
  readonly isPartial?: boolean;
  /**
   * Sends the message to the database. If `isLost` is true, a transaction rolls back just before it
   * would commit.
   */
  perform(isLost: boolean): Promise<T>;
}

const WRITES: readonly string[] = ['insert', 'put', 'update', 'delete'];

export class Network {
  readonly #bypassing = new Set<Process>();
  readonly #simulation: Simulation;
  readonly #afterTransaction: () => Promise<void>;

  constructor(simulation: Simulation, afterTransaction: () => Promise<void>) {
    this.#simulation = simulation;
    this.#afterTransaction = afterTransaction;
  }

  /**
   * Lets a process talk to the database directly, for a task that has to finish while no events
   * run.
   */
  async bypass<T>(process: Process, task: () => Promise<T>): Promise<T> {
    this.#bypassing.add(process);
    try {
      return await task();
    } finally {
      this.#bypassing.delete(process);
    }
  }

  /**
   * Intercepts every Holdfast instance whose clock is a `Process`. Returns a function that undoes
   * this.
   */
  install(): () => void {
    const network = this;
    const { send } = Tables.prototype;
    const { run } = Transaction.prototype;
    const { next } = systemRandom;
    const wrapped = new WeakSet<Tables>();
    Tables.prototype.send = function (this: Tables, statements, options) {
      const { host } = this;
      if (host.clock instanceof Process && !wrapped.has(this)) {
        const store = network.#wrapStore(host.clock, host.requireStore());
        host.requireStore = () => store;
        wrapped.add(this);
      }
      return send.call(this, statements, options) as never;
    };
    Transaction.prototype.run = function (this: Transaction, body, keys) {
      const { clock } = this.plan;
      if (!(clock instanceof Process) || network.#bypassing.has(clock))
        return run.call(this, body, keys) as never;
      let hasArrived = false;
      const perform = async (isLost: boolean) => {
        hasArrived = true;
        const runBody = async () => {
          const running = body();
          let hasFailed = false;
          running.catch(() => (hasFailed = true));
          // Before a handler's callback starts, Holdfast may wait for a lease renewal.
          const isWaiting = () => !this.plan.isInternal && !this.hasStartedCallback && !hasFailed;
          await clock.simulation.hurry(clock, isWaiting);
          const value = await running;
          if (isLost) throw lostConnection();
          return value;
        };
        return await run.call(this, runBody, keys).finally(network.#afterTransaction);
      };
      const fail = (error: unknown) => {
        if (hasArrived) return { kind: 'error', error } as const;
        // Run the transaction with a failing driver, so that it cleans up and releases its share of
        // the pool.
        this.driver.transact = () => Promise.reject(error);
        return run.call(this, body, keys);
      };
      return network.#send(clock, { kind: 'transaction', perform }).catch(fail) as never;
    };
    systemRandom.next = () => this.#simulation.random.next();
    return () => {
      Tables.prototype.send = send;
      Transaction.prototype.run = run;
      systemRandom.next = next;
    };
  }

  /**
   * Routes a store's statements through the simulation. It disables dedicated connections, because
   * their notifications would arrive in real time.
   */
  #wrapStore(process: Process, store: Store): Store {
    const send = (statements: readonly Statement[], { isGroup = false, isPartial = false }) =>
      this.#send(process, {
        kind: classify(statements),
        isPartial,
        async perform() {
          const results = await store.borrow((run) => run(statements, isGroup));
          return results.map((result, at) => replaceTime(process, statements[at]!, result));
        },
      });
    const runOnce: Run = (statements, isGroup) => send(statements, { isGroup });
    const runRowByRow: Run = async (statements) => {
      const results = [];
      for (const statement of statements) {
        const parts = this.#splitByRow(statement);
        const counts = [];
        for (const part of parts)
          counts.push(...(await send([part], { isPartial: part !== parts.at(-1) })));
        results.push(counts.reduce((sum, count) => Number(sum) + Number(count)));
      }
      return results;
    };
    const replaced: Partial<Record<string | symbol, unknown>> & Pick<Store, 'borrow' | 'join'> = {
      connect: undefined,
      canNotify: false,
      borrow: (use) => use(store.insertsOneByOne ? runRowByRow : runOnce),
      join(tx) {
        const run = store.join(tx);
        return (statement) => (statement.kind === 'time' ? process.wall() : run(statement));
      },
    };
    return new Proxy(store, {
      get: (_, key) => Reflect.get(key in replaced ? replaced : store, key),
    });
  }

  /**
   * MongoDB makes the rows of one write visible one at a time, but too quickly for a seed to control.
   * We emulate that by sending one statement per row. Inserts keep their order, and other writes don't.
   */
  #splitByRow(statement: Statement): Statement[] {
    if (statement.kind === 'insert')
      return statement.rows.map((row) => ({ ...statement, rows: [row] }));
    if (statement.kind !== 'update' && statement.kind !== 'delete') return [statement];
    const { where, limit = Infinity } = statement;
    if (!Array.isArray(where.key) || where.key.length > limit) return [statement];
    const parts: Statement[] = [];
    for (const key of where.key) {
      const at = this.#simulation.random.integer(0, parts.length + 1);
      parts.splice(at, 0, { ...statement, where: { ...where, key } });
    }
    return parts;
  }

  /** Schedules a request, which then schedules its response. */
  #send<T>(process: Process, { kind, isPartial, perform }: Message<T>): Promise<T> {
    if (this.#bypassing.has(process)) return perform(false);
    const isWrite = kind === 'write' || kind === 'transaction';
    const harmlessFor = kind === 'read' || kind === 'renewal' ? process : undefined;
    const schedule = (owner: Process | undefined, run: () => unknown): void => {
      this.#simulation.add({ atMs: process.findArrival({ isWrite }), owner, harmlessFor, run });
    };
    return new Promise((resolve, reject) => {
      const fail = (error: unknown) => schedule(process, () => reject(error));
      schedule(kind === 'transaction' ? process : undefined, async () => {
        if (process.now() < process.offlineUntilMs) return fail(lostConnection());
        const trap = isWrite ? takeTrap(process, kind) : undefined;
        const isLost = trap?.loses === 'request';
        try {
          if (isLost && kind !== 'transaction') throw lostConnection();
          const result = await perform(isLost);
          if (trap?.loses === 'response') throw lostConnection();
          schedule(isPartial ? undefined : process, () => resolve(result));
        } catch (error) {
          fail(error);
        }
        trap?.spring();
      });
    });
  }
}

function classify(statements: readonly Statement[]): Message<unknown>['kind'] {
  const [first] = statements;
  if (first && 'table' in first && first.table === 'workers' && WRITES.includes(first.kind))
    return 'renewal';
  const writes = statements.filter(({ kind }) => WRITES.includes(kind) || kind === 'evict');
  if (writes.length === 0) return 'read';
  // Pruning doesn't count as a write, because it's so frequent that it would trigger most of the
  // injected faults.
  return writes.every((one) => one.kind === 'delete' && one.limit) ? 'sweep' : 'write';
}

function replaceTime(process: Process, { kind }: Statement, result: unknown): unknown {
  return kind === 'time' ? process.wall() : result;
}

function takeTrap(process: Process, kind: Message<unknown>['kind']): Trap | undefined {
  for (const trap of process.traps)
    if (kind === 'transaction' || !trap.isForTransaction) trap.writesLeft--;
  const due = process.traps.find(({ writesLeft }) => writesLeft <= 0);
  process.traps = process.traps.filter((trap) => trap !== due);
  return due;
}

function lostConnection(): HoldfastError {
  return new HoldfastError('unavailable', 'The connection was lost.', { outcome: 'unknown' });
}
