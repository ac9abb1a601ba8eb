/**
 * Runs a proof's cases on each database and collects the results. Cases run concurrently because
 * they mostly wait.
 */

import { STORES, type StoreName } from '#support/stores/index.ts';
import { ConcurrencyLimit } from '../../../../packages/holdfast/src/model/concurrency-limit.ts';
import type { Context, Report, Results } from '../../../../scripts/experiment.ts';
import { quantile } from '../../support/child.ts';
import { trySetPriority } from '../../support/priority.ts';
import { type Database, startDatabase } from './database.ts';
import { TTL_MS } from './messages.ts';
import { Provider } from './provider.ts';
import type { Replica } from './replica.ts';
import { type Place, Scene } from './scene.ts';

/**
 * Statistics that a successful case returns, which are summed across cases. A control's names start
 * with `control: `.
 */
export type Counts = Readonly<Record<string, number>>;
type Case = (scene: Scene) => Promise<Counts>;

export interface CaseOptions {
  /**
   * True if the case stops or restores its server. Such cases run one at a time on a second server.
   */
  readonly isAlone?: boolean;
  readonly namespace?: string;
}

const TAKEOVER_MS_MAX = TTL_MS + 2_000;
/** Running more cases at once would exceed MySQL's default connection limit. */
const CASES_AT_ONCE = 12;
const CONTROL = 'control: ';

export class Stage {
  readonly context: Context;
  readonly store: StoreName;
  readonly #takeoversMs: number[] = [];
  readonly #provider: Provider;
  readonly #counts: Record<string, number> = { 'cases that held': 0, 'cases that failed': 0 };
  readonly #shared = new ConcurrencyLimit(CASES_AT_ONCE);
  readonly #alone = new ConcurrencyLimit(1);
  readonly #servers = new Map<boolean, Promise<Database>>();
  #successor: Promise<Replica> | undefined;

  constructor(context: Context, store: StoreName, provider: Provider) {
    this.context = { ...context, log: (line) => context.log(`${store}: ${line}`) };
    this.store = store;
    this.#provider = provider;
  }

  /**
   * Starts the servers and a first worker before any case runs, because installing a server and
   * bundling the worker block the event loop.
   */
  async prepare(): Promise<void> {
    for (const isAlone of [false, true]) await this.inScene((scene) => scene.start(), { isAlone });
  }

  /** Runs a case and records its result, unless its title doesn't match `--case`. */
  async prove(title: string, run: Case, options: CaseOptions = {}): Promise<void> {
    if (!new RegExp(String(this.context.options.case ?? '')).test(title)) return;
    try {
      this.#add({ ...(await this.inScene(run, options)), 'cases that held': 1 });
    } catch (error) {
      this.fail(title, error);
    }
  }

  fail(title: string, error: unknown): void {
    this.context.log(`FAILED: ${title}: ${Object(error).stack}`);
    this.#add({ 'cases that failed': 1 });
  }

  inScene<T>(run: (scene: Scene) => Promise<T>, options: CaseOptions = {}): Promise<T> {
    return (options.isAlone ? this.#alone : this.#shared).run(async () => {
      const scene = new Scene(await this.#openPlace(options));
      try {
        const running = run(scene).catch(async (error) => {
          await this.#logJobs(scene).catch(() => {});
          throw error;
        });
        return await running.finally(() => scene.close());
      } catch (error) {
        for (const { output } of scene.replicas) if (output) this.context.log(output.slice(-1_000));
        throw error;
      } finally {
        await scene.place.holdfast.close();
      }
    });
  }

  /**
   * Returns a healthy worker that can take over. All cases on a server share it, which also checks
   * that one paused process doesn't hold up its other jobs.
   */
  findSuccessor(scene: Scene): Promise<Replica> {
    if (!scene.hasServer) return scene.start();
    this.#successor ??= new Scene(scene.place).start();
    return this.#successor;
  }

  /** Records the time from a kill or a pause until another process has committed. */
  addTakeover(ms: number | undefined, { kind, step }: { kind: string; step: string }): void {
    if (ms === undefined) return;
    this.#takeoversMs.push(ms);
    if (ms > TAKEOVER_MS_MAX)
      this.context.log(`the takeover after ${kind} at "${step}" took ${Math.round(ms)} ms`);
  }

  report(): Report {
    const figures = { ...this.#counts };
    const slowestMs = Math.round(quantile(this.#takeoversMs, 1));
    if (this.#takeoversMs.length > 0) {
      figures['median takeover, ms'] = Math.round(quantile(this.#takeoversMs, 0.5));
      figures[`slowest takeover, ms (target ${TAKEOVER_MS_MAX})`] = slowestMs;
    }
    const select = (isControl: boolean): Results =>
      Object.fromEntries(
        Object.entries(figures)
          .filter(([name]) => name.startsWith(CONTROL) === isControl)
          .map(([name, value]) => [`${this.store}: ${name.replace(CONTROL, '')}`, value]),
      );
    return {
      ok: figures['cases that failed'] === 0 && figures['cases that held']! > 0,
      meetsTargets: slowestMs <= TAKEOVER_MS_MAX,
      results: select(false),
      control: select(true),
    };
  }

  /**
   * Logs the case's jobs after a failure. A stuck job logs nothing, so its row is the only clue.
   */
  async #logJobs({ place, name }: Scene): Promise<void> {
    const { items } = await place.holdfast.jobs.list({ name, waitTimeout: '5s' });
    this.context.log(`the jobs at ${Date.now()}: ${JSON.stringify(items)}`);
  }

  /**
   * Opens a case's database. On SQLite, each case gets its own file, because a paused transaction
   * blocks the whole file.
   */
  async #openPlace({ isAlone = false, namespace }: CaseOptions): Promise<Place> {
    const { context, store } = this;
    if (store === 'sqlite' || !this.#servers.has(isAlone))
      this.#servers.set(isAlone, startDatabase(context, store));
    const database = await this.#servers.get(isAlone)!;
    const holdfast = await database.notes.guard({ namespace });
    return { context, store, database, namespace, holdfast, provider: this.#provider };
  }

  #add(counts: Counts): void {
    for (const [name, count] of Object.entries(counts))
      this.#counts[name] = (this.#counts[name] ?? 0) + count;
  }
}

/** Runs a proof on all databases concurrently, unless `--database` or `only` selects one. */
export async function proveOnDatabases(
  context: Context,
  prove: (stage: Stage) => Promise<unknown>,
  only?: StoreName,
): Promise<Report> {
  const all = Object.keys(STORES) as StoreName[];
  const names = all.filter((name) => (context.options.database ?? only ?? name) === name);
  if (names.length === 0) throw new Error(`--database is one of ${all.join(', ')}`);
  // The database servers inherit this priority, so that they act as if they had their own machines.
  // Otherwise, the busy workers slow MongoDB down to a second per request.
  trySetPriority(process.pid, -15);
  const provider = new Provider();
  await provider.listen(context);
  const stages = names.map((name) => new Stage(context, name, provider));
  for (const stage of stages) await stage.prepare();
  await Promise.all(
    stages.map((stage) => prove(stage).catch((error) => stage.fail('the proof', error))),
  );
  const reports = stages.map((stage) => stage.report());
  return {
    ok: reports.every(({ ok }) => ok),
    meetsTargets: reports.every(({ meetsTargets }) => meetsTargets),
    results: Object.assign({}, ...reports.map(({ results }) => results)),
    control: Object.assign({}, ...reports.map(({ control }) => control)),
  };
}
