/**
 * The fixture for one job case, which has its own namespace and no lock backend. Cases use the
 * default options unless a comment explains why not.
 */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { startProxy, type TcpProxy } from '#support/servers/proxy.ts';
import type {
  EffectReport,
  EffectResolution,
  HoldfastOptions,
  JobDetails,
  JobState,
} from '../../../packages/holdfast/src/index.ts';
import type { JobChange } from '../../../packages/holdfast/src/jobs/job-rows.ts';
import { Shutdown } from '../../../packages/holdfast/src/jobs/shutdown.ts';
import { remove, update } from '../../../packages/holdfast/src/jobs/store/statements.ts';
import { Sweeper } from '../../../packages/holdfast/src/jobs/sweep.ts';
import type { Feature, Server } from '../database/pair.ts';
import type { Guard } from '../database/scene.ts';
import { Replica } from './replica.ts';

export interface Case {
  readonly name: string;
  readonly needs: readonly Feature[];
  run(scene: Scene): Promise<void>;
}

type PrunedTable = 'jobs' | 'effects' | 'idempotency_keys';

interface ReplicaOptions extends HoldfastOptions {
  readonly poolSize?: number;
  readonly skewMs?: number;
  readonly url?: string;
  readonly isolation?: string;
}

/** The name of the job in most cases. */
export const JOB = 'import';
export const TAKE = /"increment":"attempts"/;
export const INTENT = /"table":"effects".*"state":"called"/;
export const RESPONSE = /"set":\{"response"/;
/** Matches a commit in each database's wire protocol. */
export const COMMIT = /; commit\0|commit and no chain|commitTransaction/;
const PATIENCE_MS = 40_000;

let scenes = 0;

export class Scene {
  readonly server: Server;
  readonly locks: string;
  readonly namespace: string = `${++scenes}/`;
  /** The test's main process, which also performs the operator's actions. */
  own!: Replica;
  readonly #cleanUps: (() => unknown)[] = [];

  constructor(server: Server, locks: string) {
    this.server = server;
    this.locks = locks;
  }

  get holdfast(): Guard {
    return this.own.holdfast;
  }

  readonly open = async ({
    poolSize = 4,
    skewMs = 0,
    url = this.server.url,
    ...options
  }: ReplicaOptions = {}): Promise<Replica> => {
    const replica = new Replica(await this.server.openDriver(url, poolSize), skewMs);
    const hasClient = typeof options.locks === 'object';
    await replica.open(hasClient ? options : { namespace: this.namespace, ...options });
    this.#cleanUps.push(async () => {
      replica.intercept = (_, send) => send();
      replica.thaw();
      await replica.holdfast.close();
      await replica.client.close();
    });
    return replica;
  };

  readonly openBehindProxy = async (
    options: HoldfastOptions = {},
  ): Promise<{ replica: Replica; proxy: TcpProxy }> => {
    const url = new URL(this.server.url);
    const proxy = await startProxy(Number(url.port));
    this.#cleanUps.push(() => proxy.close());
    url.port = String(proxy.port);
    if (url.protocol === 'mongodb:') url.searchParams.set('directConnection', 'true');
    return { proxy, replica: await this.open({ ...options, url: url.href }) };
  };

  /** Returns a transaction callback that inserts a row containing `text`. */
  readonly writing =
    (text: string, { client }: Replica = this.own) =>
    (tx: unknown): unknown => {
      const written = client.sell(tx, { seat: this.namespace, customer: text });
      return written instanceof Promise ? written.then(() => text) : text;
    };

  readonly expectRows = async (...texts: string[]): Promise<void> =>
    assert.deepEqual(await this.server.readCustomers(this.namespace), texts);

  readonly untilJob = (id: string, state: JobState): Promise<JobDetails> =>
    until(`the job ${id} to be ${state}`, async () => {
      const job = await this.holdfast.jobs.get(JOB, id);
      return job?.state === state && job;
    });

  readonly untilEffect = (id: string, state: EffectReport['state']): Promise<EffectReport> =>
    until(`the effect ${id} to be ${state}`, async () => {
      const effect = await this.holdfast.effects.get(id);
      return effect?.state === state && effect;
    });

  readonly decide = async (id: string, resolution: EffectResolution): Promise<void> =>
    await this.holdfast.effects.resolve(id, resolution, {
      version: (await this.holdfast.effects.get(id))!.version,
    });

  /** Changes a job's row directly, to simulate a restore or the passing of time. */
  readonly changeRow = (id: string, set: JobChange): Promise<unknown> =>
    this.own.tables.run(
      [update('jobs', { where: { key: this.own.tables.keyOfJob(JOB, id) }, set })],
      {},
    );

  /** Prunes all expired rows now. */
  readonly sweep = ({ tables }: Replica = this.own): Promise<void> =>
    new Sweeper(tables, new Shutdown(tables.host)).sweepIfDue();

  /**
   * Makes a finished row look as if it had expired long ago. Returns false if there's no such row,
   * or if it's unfinished.
   */
  readonly backdate = async (table: PrunedTable, id: string): Promise<boolean> => {
    const where = { key: this.#keyOf(table, id), expires_at: { atLeast: 0 } };
    const [count] = await this.own.tables.run(
      [update(table, { where, set: { expires_at: 1 } })],
      {},
    );
    return count === 1;
  };

  /** Waits for a row to finish, and then prunes it without waiting for its retention period. */
  readonly prune = (table: PrunedTable, id: string): Promise<unknown> =>
    until(`${id} to be pruned from ${table}`, async () => {
      await this.backdate(table, id);
      await this.sweep();
      return !(await this.own.tables.read(table, this.#keyOf(table, id), {}));
    });

  /**
   * Freezes the worker that's running a job, and deletes its lease so that the test doesn't have to
   * wait for the lease to expire.
   */
  readonly loseWorker = async (replica: Replica, id: string): Promise<void> => {
    const { tables } = this.own;
    replica.freeze();
    const row = await tables.read('jobs', tables.keyOfJob(JOB, id), {});
    await tables.run([remove('workers', { where: { key: row!.worker! } })], {});
  };

  async close(): Promise<void> {
    for (const cleanUp of this.#cleanUps.reverse()) await cleanUp();
  }

  #keyOf(table: PrunedTable, id: string): string {
    const { tables } = this.own;
    return table === 'jobs' ? tables.keyOfJob(JOB, id) : tables.keyOf(id);
  }
}

export function cases(needs: readonly Feature[], byName: Record<string, Case['run']>): Case[] {
  return Object.entries(byName).map(([name, run]) => ({ name, needs, run }));
}

export async function until<T>(
  what: string,
  find: () => T | false | Promise<T | false>,
): Promise<T> {
  for (const untilMs = Date.now() + PATIENCE_MS; Date.now() < untilMs; await sleep(50)) {
    const found = await find();
    if (found) return found;
  }
  assert.fail(`Timed out waiting for ${what}`);
}

/** A breakpoint where code waits until the test resumes it. */
export class Stop {
  readonly #reached = Promise.withResolvers<void>();
  readonly #released = Promise.withResolvers<void>();
  readonly reached: Promise<void> = this.#reached.promise;
  readonly release: () => void = this.#released.resolve;
  readonly wait = (): Promise<void> => {
    this.#reached.resolve();
    return this.#released.promise;
  };
}

export function hang(): Promise<never> {
  return new Promise(() => {});
}

export function fail(): never {
  throw new Error('bad line');
}

export function range(length: number): string[] {
  return Array.from({ length }, (_, at) => String(at).padStart(4, '0'));
}

export function jobsFor(ids: readonly string[]): { id: string }[] {
  return ids.map((id) => ({ id }));
}
