/** `withLock` over an adapter. It takes a lease, and begins a transaction or joins an open one. */
import type { Client } from '../client/client.ts';
import type { Grant } from '../client/grant.ts';
import type { RunOptions } from '../client/recipes/lockable.ts';
import type { GuardOptions } from '../guard/grants/guard-options.ts';
import { checkWork, chooseLock } from '../guard/guard.ts';
import { checkOptions } from '../model/options.ts';
import type { GuardedDatabase } from './guarded-database.ts';
import {
  afterWorkHasBegun,
  findOuter,
  JoinedCalls,
  type JoinOptions,
  type WorkContext,
} from './joined-calls.ts';
import type { AdapterTransaction } from './transaction.ts';

type Names = string | readonly string[];
type Options = Omit<RunOptions, 'within'> & { readonly within?: unknown };
/** Only work that has begun its own transaction gets a whole grant. */
type Work<Tx, T> = (tx: Tx, grant: never) => T | PromiseLike<T>;

export class Locker<Tx> {
  readonly #database: GuardedDatabase<Tx>;
  readonly #options: GuardOptions;
  readonly #joined = new WeakMap<AdapterTransaction<Tx>, JoinedCalls>();

  constructor(database: GuardedDatabase<Tx>, options: GuardOptions) {
    this.#database = database;
    this.#options = options;
  }

  async withLock<T>(names: Names, work: Work<Tx, T>, options: Options = {}): Promise<T> {
    const lock = chooseLock(this.#options, names);
    checkWork(work);
    const database = this.#database;
    const { wait, signal, within } = options;
    const outer = findOuter(within, database);
    let begun: AdapterTransaction<Tx> | undefined;
    const start = (open: AdapterTransaction<Tx>, context: WorkContext): Promise<T> => {
      begun = open;
      return open.work((tx) => work(tx, context as never));
    };
    const use = async (grant: Grant, begin: () => void): Promise<T> => {
      const grants = await database.verifier.verify(grant, { mustKnowLock: true });
      return await database.enter(grants, { wait, signal }, (open) => {
        begin();
        return start(open, grant);
      });
    };
    try {
      if (!outer) return await lock.use(use, options as RunOptions);
      checkOptions<JoinOptions & { within?: unknown }>(options, {
        wait: true,
        signal: true,
        timeLimit: true,
        ttl: true,
        within: true,
      });
      return await this.#join(outer).run(
        names,
        () => start(outer, { signal: outer.stopSignal }),
        options,
      );
    } catch (error) {
      throw begun && error !== begun.workError ? afterWorkHasBegun(error) : error;
    }
  }

  #join(outer: AdapterTransaction<Tx>): JoinedCalls {
    const known = this.#joined.get(outer);
    if (known) return known;
    const database = this.#database;
    const checks = new Map<string, () => Promise<boolean>>();
    const calls: JoinedCalls = new JoinedCalls(outer, {
      clock: database.verifier.clock,
      namespace: (this.#options.hf as Partial<Client>).context?.namespace ?? '',
      hold: async (name, wait, ttl) => {
        const grant = await chooseLock(this.#options, name).acquire({
          wait,
          ttl,
          signal: outer.stopSignal,
        });
        outer.keep(grant);
        const grants = await database.verifier.verify(grant, { mustKnowLock: true });
        checks.set(name, await calls.orStop(database.enterWithin(outer, grants)));
      },
      async findReleased(names) {
        for (const name of names) if (!(await checks.get(name)?.())) return name;
        return undefined;
      },
    });
    this.#joined.set(outer, calls);
    return calls;
  }
}
