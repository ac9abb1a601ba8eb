/** A database with worker processes, which reach it through a proxy each. A directory grants their locks. */
import { mkdtempSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { deferred } from '../../../packages/holdfast/src/base/deferred.ts';
import type { DurableCalls } from '../../../packages/holdfast/src/guard/index.ts';
import type { Context, Report, Results } from '../../../scripts/experiment.ts';
import { startProxy } from '../../support/servers/proxy.ts';
import { STORES, type StoreName } from '../../support/stores/index.ts';
import type { Notes, RunningStore } from '../../support/stores/notes.ts';
import { eventually, within } from '../../support/waiting.ts';
import { openAuthority } from '../interleavings/worker.ts';
import { COMMIT, type Outcome, type Settings, type Task } from './messages.ts';
import { Replica } from './replica.ts';

/** After this time the work is taken to be stuck. */
export const STUCK_MS = 60_000;

export class Stage {
  readonly context: Context;
  readonly database: RunningStore;
  readonly #settings: Settings;
  #stopped = deferred<Replica>();

  constructor(context: Context, database: RunningStore, settings: Settings) {
    this.context = context;
    this.database = database;
    this.#settings = settings;
  }

  /** Without a server, no answer can get lost, and nothing ends the transaction of a paused process. */
  get hasServer(): boolean {
    return this.database.restart !== undefined;
  }

  async startReplica(): Promise<Replica> {
    const direct = this.database.address;
    const proxy = this.hasServer ? await startProxy(Number(new URL(direct).port)) : undefined;
    const address = proxy ? direct.replace(/:\d+/, `:${proxy.port}`) : direct;
    const replica: Replica = new Replica({ ...this.#settings, address }, proxy, () =>
      this.#stopped.resolve(replica),
    );
    this.context.cleanup(() => Promise.all([replica.kill(), proxy?.close()]));
    await within(replica.waitUntilReady(), 'a new process', STUCK_MS);
    return replica;
  }

  /** Sets a breakpoint, runs `proceed`, and returns the first process that has stopped at the step. */
  async stopAt(step: string, proceed: () => unknown, content = ''): Promise<Replica> {
    this.#stopped = deferred();
    writeFileSync(join(this.#settings.breakpoints, step), content);
    await proceed();
    const replica = await within(this.#stopped.promise, `the step "${step}"`, STUCK_MS);
    await replica.waitUntilStopped();
    return replica;
  }

  /** Starts a task, and resolves when its process has stopped at the step. */
  async runUntil(replica: Replica, task: Task, step: string): Promise<{ done: Promise<Outcome> }> {
    const done = deferred<Outcome>();
    await this.stopAt(step, () => void replica.run(task).then(done.resolve));
    return { done: done.promise };
  }

  /** Resumes a process that has stopped before a commit, and drops the answer of the database. */
  async loseAnswer(replica: Replica): Promise<void> {
    const proxy = replica.proxy!;
    // The driver of MongoDB repeats a commit once, which would hide the loss from the library.
    const count = this.#settings.store === 'mongodb' ? 2 : 1;
    const expected = proxy.lostAnswers + count;
    proxy.loseAnswers(COMMIT, count);
    replica.resume();
    await eventually(() => proxy.lostAnswers === expected, 'a lost answer', STUCK_MS);
  }

  /** Opens the guard as an operator does, without an engine. */
  operate<T>(read: (db: DurableCalls<unknown>) => Promise<T>): Promise<T> {
    return this.#inspect(async (notes) => {
      const db = await notes.guard({});
      return await read(db).finally(() => db.close());
    });
  }

  /** Uses connections of its own, which no restart has broken. */
  async #inspect<T>(read: (notes: Notes) => Promise<T>): Promise<T> {
    const notes = await (await STORES[this.#settings.store]()).open(this.database.address);
    return await read(notes).finally(() => notes.close());
  }

  /** Returns the values that the workers have inserted, by the id of their job or effect. */
  async readRows(): Promise<Map<string, string[]>> {
    const rows = new Map<string, string[]>();
    for (const [name, value] of Object.entries(await this.#inspect((notes) => notes.readAll()))) {
      const [id = '', row] = name.split('#');
      if (row) rows.set(id, [...(rows.get(id) ?? []), value]);
    }
    return rows;
  }
}

/** Runs a proof on the database of `--guard` or `only`. Otherwise it runs on all at once, because it mostly waits for leases to expire. */
export async function proveOnStores(
  context: Context,
  prove: (stage: Stage) => Promise<Report>,
  only?: StoreName,
): Promise<Report> {
  const all = Object.keys(STORES) as StoreName[];
  const names = all.filter((name) => (context.options.guard ?? only ?? name) === name);
  if (names.length === 0) throw new Error(`--guard is one of ${all.join(', ')}`);
  const stages: Stage[] = [];
  for (const name of names) stages.push(await openStage(context, name));
  const fail = (error: unknown): Report => ({
    ok: false,
    results: { error: String(error) },
    control: {},
  });
  const reports = await Promise.all(stages.map((stage) => prove(stage).catch(fail)));
  const merge = (part: 'results' | 'control'): Results =>
    Object.fromEntries(
      reports.flatMap((report, i) =>
        Object.entries(report[part]).map(([key, value]) => [`${names[i]}: ${key}`, value]),
      ),
    );
  return {
    ok: reports.every(({ ok }) => ok),
    meetsTargets: reports.every(({ meetsTargets = true }) => meetsTargets),
    results: merge('results'),
    control: merge('control'),
  };
}

async function openStage(outer: Context, store: StoreName): Promise<Stage> {
  const scratch = mkdtempSync(join(outer.scratch, store));
  const context: Context = { ...outer, scratch, log: (line) => outer.log(`${store}: ${line}`) };
  const database = await (await STORES[store]()).start(context);
  const authority = await openAuthority(context);
  const breakpoints = mkdtempSync(join(scratch, 'breakpoints-'));
  return new Stage(context, database, { store, address: database.address, authority, breakpoints });
}
