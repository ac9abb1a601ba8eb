/** Runs a scenario once, either to record its steps or to strike at one of them. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { EventEmitter, once } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import { STORES } from '#support/stores/index.ts';
import { within } from '#support/waiting.ts';
import { DEFAULT_TTL_MS } from '../scene.ts';
import { type Fault, Link } from './link.ts';
import { addPgBouncer, type Deployment, openReplica, withPort } from './replica.ts';
import { PAGES, SCENARIOS, type Stage } from './scenarios.ts';

const BOUND_MS = 3 * DEFAULT_TTL_MS;

/** How long a call without `waitTimeout` waits for a connection, even if that one's login hangs. */
const DEFAULT_WAIT_MS = 60_000;
/** Lets the requests that follow a login or an election finish, so they don't count as steps. */
const QUIET_MS = 500;
const HEADER_BYTES = { postgres: 5, mysql: 5, mongodb: 25 };
const PGBOUNCER_DEFAULT_POOL_SIZE = 20;

/** The guard's first request in a transaction on PostgreSQL, MariaDB, and MongoDB. */
export const BEGIN = /^(begin|holdfast_wait_timeout|update holdfast_sessions)/;
export const WRITE = /^insert (into )?notes/;
export const COMMIT = /^(commit|release savepoint)/;

export interface Plan extends Deployment {
  readonly scenario: keyof typeof SCENARIOS;
  /** Puts a PgBouncer on the faulty replica's side of the link. */
  readonly hasPgBouncer?: boolean | undefined;
  /** Used as `holdTimeout`, as the `waitTimeout` of `withFence`, and as a job's `timeout`. */
  readonly timeoutMs?: number | undefined;
}

export interface Strike extends Fault {
  readonly step: string;
}

/** A call that inserts a row whose name starts with `prefix`. */
interface Write {
  readonly prefix: string;
  /** Resolves to `committed`, `rejected`, or `unknown`. */
  readonly outcome: Promise<string>;
}

/** Thrown if the fault fired, but the healthy replica didn't proceed within three TTLs. */
export class StuckError extends Error {}

/** Returns a scenario's steps. It records twice, to leave out background requests such as polls. */
export async function findSteps(plan: Plan): Promise<string[]> {
  const record = async (): Promise<string[]> => {
    await using trial = new Trial(plan);
    await trial.start();
    await within(trial.watched.promise, 'the recording', BOUND_MS);
    return [...trial.steps];
  };
  const [first, second] = [await record(), await record()];
  const steps = first.filter((step) => second.includes(step));
  for (const pattern of plan.scenario === 'renewal' ? [/serve/] : [BEGIN, WRITE, COMMIT])
    assert(
      steps.some((step) => pattern.test(step)),
      `no step matches ${pattern}: ${steps}`,
    );
  return steps;
}

/** Strikes, and checks that the healthy replica proceeds and that every outcome is truthful. */
export async function runTrial(plan: Plan, strike: Strike): Promise<string> {
  await using trial = new Trial(plan, strike);
  const proceed = await trial.start();
  const struckAtMs = await within(trial.struck.promise, 'the fault to fire', BOUND_MS);
  const elapsed = (): string => `${Math.round(performance.now() - struckAtMs)} ms`;
  const settled = trial.watched.promise.then(elapsed);
  const deadline = pause(BOUND_MS);
  const proceeded = await Promise.race([proceed().then(elapsed), deadline]);
  if (!proceeded) throw new StuckError("the healthy replica didn't proceed within three TTLs");
  let settledAfter = await Promise.race([settled, deadline]);
  if (!settledAfter) {
    // A call that's still waiting to start may keep trying for as long as it's cut off.
    assert(!trial.hasWritten, "the faulty call didn't settle within three TTLs");
    trial.link.reconnect();
    settledAfter = await within(
      settled,
      'the reconnected call to settle',
      DEFAULT_WAIT_MS + BOUND_MS,
    );
  }
  return `${proceeded}, settled after ${settledAfter}: ${await trial.checkOutcomes()}`;
}

class Trial implements AsyncDisposable {
  /** The watched call's requests so far, such as `insert into notes`. */
  readonly steps: string[] = [];
  /** Resolves to the time when the fault fired. */
  readonly struck = Promise.withResolvers<number>();
  /** Resolves when the watched call has settled. */
  readonly watched = Promise.withResolvers<void>();
  readonly link = new Link();
  readonly #plan: Plan;
  readonly #strike: Strike | undefined;
  readonly #name = randomUUID();

  readonly #events = new EventEmitter();
  readonly #writes: Write[] = [];
  readonly #stack = new AsyncDisposableStack();
  #isWatching = false;

  constructor(plan: Plan, strike?: Strike) {
    this.#plan = plan;
    this.#strike = strike;
  }

  get hasWritten(): boolean {
    return this.steps.some((step) => WRITE.test(step));
  }

  /** Opens both replicas and starts the scenario. Returns the healthy replica's part. */
  async start(): Promise<() => Promise<unknown>> {
    const [plan, stack, link] = [this.#plan, this.#stack, this.link];
    stack.defer(() => link.close());
    let url = withPort(plan.url, await link.listen(Number(new URL(plan.url).port)));
    if (plan.hasPgBouncer) url = await addPgBouncer(stack, url, PGBOUNCER_DEFAULT_POOL_SIZE);
    const healthy = stack.use(await openReplica(plan));
    const faulty = stack.use(await openReplica({ ...plan, url }));
    stack.defer(() => link.repair());
    // A replica's first call also checks the setup, which later calls don't repeat.
    for (const { holdfast } of [healthy, faulty]) await holdfast.withLock(randomUUID(), () => {});
    return SCENARIOS[plan.scenario]({
      name: this.#name,
      faulty,
      healthy,
      timeoutMs: plan.timeoutMs,
      watch: (call) => this.#watch(call),
      nextRequest: () => once(this.#events, 'request'),
      write: (replica, row, call) => this.#write(replica, row, call),
    });
  }

  /** Compares the reported outcomes with the data, and returns them. */
  async checkOutcomes(): Promise<string> {
    const { store, url, scenario } = this.#plan;
    const writes = [...this.#writes];
    const outcomes = await within(
      Promise.all(writes.map(({ outcome }) => outcome)),
      'the outcomes',
    );
    const notes = await (await STORES[store]()).open(url);
    const rows = Object.keys(await notes.readAll().finally(() => notes.close()));
    const count = (prefix: string) => rows.filter((row) => row.startsWith(prefix)).length;
    for (const [at, outcome] of outcomes.entries()) {
      const found = count(writes[at]!.prefix);
      const allowed = outcome === 'unknown' ? [0, 1] : [outcome === 'committed' ? 1 : 0];
      assert(
        allowed.includes(found),
        `a call's outcome was ${outcome}, but it wrote ${found} rows`,
      );
    }
    for (const page of scenario === 'checkpoint' ? PAGES : [])
      assert.equal(count(`${this.#name} ${page}`), 1, `${page} wasn't written exactly once`);
    return outcomes.join(' ');
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.link.onRequest = undefined;
    await within(this.#stack.disposeAsync(), 'the replicas to close', BOUND_MS);
  }

  async #watch<T>(call: () => Promise<T>): Promise<T> {
    if (this.#isWatching) return await call();
    this.#isWatching = true;
    await pause(QUIET_MS);
    this.link.onRequest = (request) => this.#onRequest(request);
    return await call().finally(this.watched.resolve);
  }

  #onRequest(request: string): Fault | undefined {
    const label = describe(request.slice(HEADER_BYTES[this.#plan.store]));
    let step = label;
    for (let count = 2; this.steps.includes(step); count++) step = `${label} ${count}`;
    this.steps.push(step);
    this.#events.emit('request');
    if (step !== this.#strike?.step) return undefined;
    this.struck.resolve(performance.now());
    return this.#strike;
  }

  #write(...[replica, row, call]: Parameters<Stage['write']>): Promise<unknown> {
    const prefix = `${this.#name} ${row} ${this.#writes.length} `;
    // Each run of the callback inserts a different row, so that a second commit would show.
    let runs = 0;
    const running = call((tx) => replica.insert(tx, prefix + ++runs));
    // An error without an outcome came from the callback, so its transaction must have rolled back.
    const outcome = running.then(
      () => 'committed',
      (error) => error.outcome ?? 'rejected',
    );
    this.#writes.push({ prefix, outcome });
    return running;
  }
}

/** Names a request after its first three words. It skips comments, and IDs that differ between runs. */
function describe(request: string): string {
  const words = request.replace(/\/\*.*?\*\//, '').match(/[a-z_]{4,}/gi) ?? [];
  return (
    words
      .filter((word) => /[^a-f]/.test(word))
      .slice(0, 3)
      .join(' ') || 'binary request'
  );
}
