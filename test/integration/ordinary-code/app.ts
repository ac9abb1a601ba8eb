/** An application on PostgreSQL with default settings, and the libraries that its callbacks run their tasks through. */
import fastq from 'fastq';
import knex from 'knex';
import pLimit from 'p-limit';
import PQueue from 'p-queue';
import type pg from 'pg';
import { defer, lastValueFrom } from 'rxjs';
import { afterAll, beforeAll, type TestContext } from 'vitest';
import { openPool } from '#support/orms/database.ts';
import { hasPostgres } from '#support/postgres-backend.ts';
import { type Postgres, startPostgres } from '#support/servers/postgres.ts';
import {
  createHoldfast,
  type Holdfast,
  type PostgresHoldfastOptions,
} from '../../../packages/holdfast/src/database/postgres/index.ts';

export type Wrap = <T>(task: () => Promise<T>) => Promise<T>;

export interface Replica {
  readonly holdfast: Holdfast<pg.PoolClient>;
  /** A default pool, with ten connections. */
  readonly pool: pg.Pool;
  readonly logs: string[];
}

export interface App {
  readonly url: string;
  open(options?: PostgresHoldfastOptions, pool?: pg.Pool): Promise<Replica>;
  /** Returns a function that runs tasks through the library, at most `concurrency` at a time where it has such a limit. */
  wrapIn(library: (typeof LIBRARIES)[number] | 'fastq', concurrency?: number): Wrap;
}

/**
 * These libraries preserve each task's async context. fastq doesn't, because it runs a queued task
 * in the previous task's context.
 */
export const LIBRARIES = ['plain code', 'p-limit', 'p-queue', 'RxJS', 'knex.transaction'] as const;

/**
 * Starts a server for the calling test file. Returns a function that gives each test its own
 * database.
 */
export function usePostgres(): (context: TestContext) => Promise<App> {
  let server: Postgres;
  let databases = 0;
  beforeAll(async () => {
    // Concurrent tests share this server, and each has several full pools.
    if (hasPostgres) server = await startPostgres({ settings: { max_connections: 400 } });
  });
  afterAll(() => server?.stop());

  return async ({ onTestFinished }) => {
    const name = `app_${++databases}`;
    await server.psql(`create database ${name}`);
    const url = server.url.replace(/\/postgres$/, `/${name}`);
    return {
      url,
      async open(options, given) {
        const pool = given ?? openPool(url);
        const logs: string[] = [];
        const holdfast = await createHoldfast(pool, {
          log: (_, text) => logs.push(text),
          ...options,
        });
        onTestFinished(() => holdfast.close().then(() => (given ? undefined : pool.end())));
        return { holdfast, pool, logs };
      },
      wrapIn(library, concurrency = Infinity): Wrap {
        switch (library) {
          case 'plain code':
            return (task) => task();
          case 'p-limit':
            return pLimit(concurrency);
          case 'p-queue': {
            const queue = new PQueue({ concurrency });
            return (task) => queue.add(task);
          }
          case 'RxJS':
            return (task) => lastValueFrom(defer(task));
          case 'knex.transaction': {
            const other = knex({ client: 'pg', connection: url });
            onTestFinished(() => other.destroy());
            return (task) => other.transaction(() => task());
          }
          case 'fastq': {
            const queue = fastq.promise((task: () => Promise<unknown>) => task(), concurrency);
            return <T>(task: () => Promise<T>) => queue.push(task) as Promise<T>;
          }
        }
      },
    };
  };
}

/** Returns a function whose calls all wait until there have been `count` of them. */
export function barrier(count: number): () => Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>();
  let calls = 0;
  return () => {
    if (++calls === count) resolve();
    return promise;
  };
}

export function times<T>(length: number, make: (at: number) => T): T[] {
  return Array.from({ length }, (_, at) => make(at));
}
