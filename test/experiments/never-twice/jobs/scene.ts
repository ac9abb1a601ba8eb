/**
 * The fixture for one case: a database, the provider, and processes that are cleaned up afterward.
 */
import assert from 'node:assert/strict';
import { startProxy } from '#support/servers/proxy.ts';
import type { StoreName } from '#support/stores/index.ts';
import { ConcurrencyLimit } from '../../../../packages/holdfast/src/model/concurrency-limit.ts';
import type { JobDetails, JobState } from '../../../../packages/holdfast/src/model/jobs.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import type { Guard } from './application.ts';
import type { Database } from './database.ts';
import type { Settings } from './messages.ts';
import type { Provider } from './provider.ts';
import { Replica } from './replica.ts';
import { until } from './waiting.ts';

export type ReplicaOptions = Pick<Settings, 'poolSize' | 'breakpoint'> & {
  readonly hasProxy?: boolean;
};

export interface Place {
  readonly context: Context;
  readonly store: StoreName;
  readonly database: Database;
  readonly provider: Provider;
  readonly namespace: string | undefined;
  /** The Holdfast instance that the proof uses as an operator. It doesn't run any jobs. */
  readonly holdfast: Guard;
}

/**
 * Limits how many processes start at once. Too many would stall the running ones, which would add
 * an unplanned fault.
 */
const starts = new ConcurrencyLimit(2);
/**
 * A separate limit for a case's later processes. A fleet replaces its workers one at a time, and
 * shouldn't have to queue behind every other case for each one.
 */
const replacements = new ConcurrencyLimit(2);
let scenes = 0;

export class Scene {
  /** The job type that this case uses, and the prefix of its IDs. */
  readonly name: string = `case${scenes++}`;
  readonly place: Place;
  readonly replicas: Replica[] = [];
  #isClosed = false;

  constructor(place: Place) {
    this.place = place;
  }

  /**
   * False for SQLite, where responses can't get lost and nothing can abort a paused process's
   * transaction.
   */
  get hasServer(): boolean {
    return this.place.store !== 'sqlite';
  }

  listIds(count: number, group = 'id'): string[] {
    return Array.from({ length: count }, (_, at) => `${this.name}/${group}/${at}`);
  }

  start({ hasProxy, ...options }: ReplicaOptions = {}): Promise<Replica> {
    const { store, database, provider, namespace, context } = this.place;
    return (this.replicas.length < 2 ? starts : replacements).run(async () => {
      assert(!this.#isClosed, 'the case has ended');
      const proxy = hasProxy ? await startProxy(Number(new URL(database.address).port)) : undefined;
      const address = proxy ? database.address.replace(/:\d+/, `:${proxy.port}`) : database.address;
      // Use the MySQL driver's default pool size, because our test helper would pick a larger one.
      const poolSize = store === 'mysql' ? 10 : undefined;
      const replica = new Replica(
        { store, address, namespace, provider: provider.url, poolSize, ...options },
        proxy,
      );
      this.replicas.push(replica);
      context.cleanup(() => replica.kill());
      await replica.waitUntilReady();
      return replica;
    });
  }

  /** Returns the values that the workers have inserted, by the id of their job or effect. */
  async readRows(): Promise<(id: string) => string[]> {
    const rows = new Map<string, string[]>();
    for (const [name, value] of Object.entries(await this.place.database.notes.readAll())) {
      const [id = ''] = name.split('#');
      rows.set(id, [...(rows.get(id) ?? []), value]);
    }
    return (id) => rows.get(id) ?? [];
  }

  /**
   * Waits for a job to reach one of `states`. Throws right away if it completes or fails instead.
   */
  waitForJob(id: string, ...states: JobState[]): Promise<JobDetails> {
    return until(
      async () => {
        const job = await this.place.holdfast.jobs.get(this.name, id);
        if (!job || states.includes(job.state)) return job;
        assert(
          job.state !== 'failed' && job.state !== 'completed',
          `${id} is ${job.state}: ${job.errorDetail ?? job.error}`,
        );
        return undefined;
      },
      `${id} to be ${states.join(' or ')}`,
    );
  }

  /** Kills the case's processes, and throws if one of them had already crashed by itself. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await Promise.all(this.replicas.flatMap((one) => [one.kill(), one.proxy?.close()]));
    for (const { exited } of this.replicas)
      assert([0, 'SIGKILL'].includes(await exited), `a process has ended with ${await exited}`);
  }
}
