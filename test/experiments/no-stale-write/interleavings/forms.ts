/**
 * The variants of `withLock`, each protecting a string. Databases use a lease around `withFence`,
 * so that the outcome comes from the token check.
 */

import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { Redis } from 'ioredis';
import pg from 'pg';
import { startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import { startSeaweedFS } from '#support/servers/seaweedfs.ts';
import { STORES, type StoreName } from '#support/stores/index.ts';
import { createHoldfast } from '../../../../packages/holdfast/src/database/postgres/index.ts';
import { guardFiles } from '../../../../packages/holdfast/src/guard/file/index.ts';
import { withLockOf } from '../../../../packages/holdfast/src/guard/guard.ts';
import { INLINE_BYTES_MAX } from '../../../../packages/holdfast/src/guard/object/bucket.ts';
import { guardObjects } from '../../../../packages/holdfast/src/guard/object/index.ts';
import { guardRedis } from '../../../../packages/holdfast/src/guard/redis/index.ts';
import type { LockClient } from '../../../../packages/holdfast/src/index.ts';
import { andThen } from '../../../../packages/holdfast/src/testing/guard/and-then.ts';
import type { Context } from '../../../../scripts/experiment.ts';

export const LOCK = 'text';

export interface Text {
  /** Reads and writes the string inside `withLock`. */
  update(change: (text: string) => string): Promise<unknown>;
  /** Reads the string without going through the guard. */
  peek(): Promise<string>;
}

export interface Form {
  /** Whether a paused holder can block its successor. */
  readonly canBlock: boolean;
  /** Starts the resource, and returns its address. */
  start(context: Context): Promise<string>;
  /**
   * Connects to the resource. It calls `step` before each request, or between the steps of a
   * commit.
   */
  open(address: string, locks: LockClient, step: (name: string) => void): Promise<Text>;
}

export const FORMS: Readonly<Record<string, Form>> = {
  redis: {
    canBlock: false,
    async start(context) {
      const server = await startRedis({ appendFsync: 'always' });
      context.cleanup(() => server.stop());
      return server.url;
    },
    async open(url, locks, step) {
      const client = new Redis(url).on('error', () => {});
      const guard = await guardRedis(
        ([command, ...words]) => {
          step(String(words.find((word) => word === 'GET' || word === 'SET') ?? 'fence'));
          return client.call(String(command), words);
        },
        { locks },
      );
      return {
        update: (change) =>
          guard.withLock(LOCK, async (redis) => {
            const [text] = await redis.run([['GET', 'text']]);
            await redis.run([['SET', 'text', change(String(text))]]);
          }),
        peek: async () => String(await client.get('text')),
      };
    },
  },

  file: {
    canBlock: true,
    start: async ({ scratch }) => join(scratch, 'files'),
    async open(path, locks, step) {
      const guard = await guardFiles(path, { locks, lock: LOCK, onStep: step });
      return {
        update: (change) =>
          guard.withLock(
            LOCK,
            async (dir) => {
              step('fenced');
              await dir.write('text', change(String(await dir.read('text'))));
            },
            { waitTimeout: '2s' },
          ),
        peek: () => readFile(join(path, 'text'), 'utf8'),
      };
    },
  },

  postgres: {
    canBlock: true,
    async start(context) {
      const server = await startPostgres();
      context.cleanup(() => server.stop());
      const pool = new pg.Pool({ connectionString: server.url });
      await pool.query(`create table page as select ''::text as text`).finally(() => pool.end());
      return server.url;
    },
    async open(connectionString, locks, step) {
      const pool = new pg.Pool({ connectionString }).on('error', () => {});
      pool.on('connect', (client) => {
        client.query = new Proxy(client.query, {
          apply(query, self, args) {
            // Don't count keep-alives, which are SQL comments, because their timing varies.
            if (!String(args[0]).startsWith('--'))
              step(/\b(begin|commit)\b/.exec(args[0])?.[0] ?? String(args[0]).split(' ')[0]!);
            return Reflect.apply(query, self, args);
          },
        });
      });
      const guard = await createHoldfast(pool, { locks });
      const read = async (from: Pick<pg.Pool, 'query'>): Promise<string> =>
        (await from.query('select text from page')).rows[0].text;
      return {
        update: (change) =>
          withLockOf({ locks }, guard.withFence)(LOCK, async (tx) =>
            tx.query('update page set text = $1', [change(await read(tx))]),
          ),
        peek: () => read(pool),
      };
    },
  },

  mysql: databaseForm('mysql', '10s'),
  // Use a short timeout. SQLite can't abort a paused process's transaction, so the successor has to
  // give up.
  sqlite: databaseForm('sqlite', '1s'),
  mongodb: databaseForm('mongodb', '10s'),

  object: objectForm(0),
  'large-object': objectForm(INLINE_BYTES_MAX + 1),
};

/** Pads the string with spaces, because the guard takes different steps to write a large object. */
function objectForm(sizeBytesMin: number): Form {
  const unpad = (content: Buffer | undefined): string => String(content).trimEnd();
  return {
    canBlock: false,
    async start(context) {
      const server = await startSeaweedFS();
      context.cleanup(() => server.stop());
      const store = { url: server.url, ...server.credentials };
      // SeaweedFS's first conditional write is slow, so get it done while the other guards are
      // being tested.
      await guardObjects(store, { lock: LOCK });
      return JSON.stringify(store);
    },
    async open(store, locks, step) {
      const send = (request: Request): Promise<Response> => {
        step(`${request.method} ${request.url.endsWith('/text') ? 'pointer' : 'content'}`);
        return fetch(request);
      };
      const guard = await guardObjects(
        { ...JSON.parse(store), fetch: send },
        { locks, lock: LOCK },
      );
      return {
        update: (change) =>
          guard.withLock(LOCK, async (objects) =>
            objects.write('text', change(unpad(await objects.read('text'))).padEnd(sizeBytesMin)),
          ),
        peek: async () => unpad(await guard.peek('text')),
      };
    },
  };
}

function databaseForm(name: StoreName, waitTimeout: string): Form {
  return {
    canBlock: true,
    start: async (context) => (await (await STORES[name]()).start(context)).address,
    async open(address, locks, step) {
      const sent = new Set<string>();
      const notes = await (await STORES[name]()).open(address, (text) => {
        // Don't count keep-alives, or statements that a waiting holder retries, because their
        // timing varies.
        if (sent.has(text) || /^(abortTransaction|do 0)/.test(text)) return;
        sent.add(text);
        step(
          text
            .trim()
            .split(/[\s,]+/, 2)
            .join(' '),
        );
      });
      const guard = await notes.guard({ locks });
      return {
        update(change) {
          sent.clear();
          const callback = (tx: unknown) =>
            andThen(notes.read(tx, 'text'), (text) =>
              notes.write(tx, 'text', change(String(text))),
            );
          return withLockOf({ locks }, guard.withFence)(LOCK, callback, { waitTimeout });
        },
        peek: async () => String((await notes.readAll()).text),
      };
    },
  };
}
