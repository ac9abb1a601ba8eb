/**
 * Runs the public test suite on every guard, and on deliberately broken guards, which must fail it.
 */

import { readdirSync, readFileSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import {
  adapterSubject,
  migrationSubject,
  pgAdapter,
  postgresSubject,
  type Sql,
} from '#support/guards/databases.ts';
import {
  cacheSubject,
  gateSubject,
  httpSubject,
  proxySubject,
  streamSubject,
} from '#support/guards/gates.ts';
import {
  fileSubject,
  metadataSubject,
  objectSubject,
  redisSubject,
  resourceSubject,
  tornSubject,
} from '#support/guards/handles.ts';
import { CREATE_SALES, MYSQL_ORMS, type MysqlOrm } from '#support/orms/mysql-clients.ts';
import { ormSubject } from '#support/orms/subject.ts';
import { installed } from '#support/servers/daemon.ts';
import { type Mongo, startMongo } from '#support/servers/mongodb.ts';
import { startMysql } from '#support/servers/mysql.ts';
import { type Postgres, postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { type Redis, startRedis } from '#support/servers/redis.ts';
import { storeSuite, withScene } from '#support/stores/cases.ts';
import {
  createMongoFixture,
  createMongooseFixture,
  MONGO_CASES,
  MONGOOSE_CASES,
} from '#support/stores/mongodb-cases.ts';
import { sqliteSuite } from '#support/stores/sqlite-cases.ts';
import type { DatabaseAdapter } from '../database/adapter/contract.ts';
import { guardSuite } from '../testing/guard/suite.ts';
import type { SuiteCase } from '../testing/suite-case.ts';

const hasPostgres = installed(...postgresCommands);
const hasRedis = installed('redis-server');
const hasMongo = installed('mongod');
let postgres: Postgres;
let redis: Redis;
let mongo: Mongo;
const postgresUrl = () => postgres.url;

beforeAll(async () => {
  if (hasPostgres) postgres = await startPostgres();
  if (hasRedis) redis = await startRedis();
  if (hasMongo) mongo = await startMongo();
});
afterAll(() => Promise.all([postgres?.stop(), redis?.stop(), mongo?.stop()]));

const hasMysql = installed('mariadbd');
let mysql2: MysqlOrm;

beforeAll(async () => {
  if (!hasMysql) return;
  const server = await startMysql();
  mysql2 = await MYSQL_ORMS.mysql2!(server.url, 10);
  await mysql2.raw(mysql2.client, CREATE_SALES);
  return () => mysql2.close().finally(server.stop);
});

/**
 * Each entry has the files that open a guard, the guard's test cases, and whether this machine has
 * the server that it needs.
 */
const SUITES: readonly (readonly [files: string, cases: SuiteCase[], canRun?: boolean])[] = [
  ['guard/cache/agent.ts', guardSuite(cacheSubject)],
  ['database/adapter/holdfast.ts', guardSuite(adapterSubject(postgresUrl)), hasPostgres],
  ['guard/file/guard.ts', guardSuite(fileSubject)],
  ['guard/gate/gate.ts', guardSuite(gateSubject)],
  ['guard/http/guard.ts, guard/http/service.ts', guardSuite(httpSubject)],
  ['guard/http/proxy.ts', guardSuite(proxySubject)],
  ['guard/migration/guard.ts', guardSuite(migrationSubject(postgresUrl)), hasPostgres],
  [
    'database/mongodb/holdfast.ts',
    storeSuite(() => createMongoFixture(mongo.url), MONGO_CASES),
    hasMongo,
  ],
  ['database/mysql/holdfast.ts', guardSuite(ormSubject('mysql', () => mysql2)), hasMysql],
  ['guard/object/guard.ts', guardSuite(objectSubject)],
  ['database/postgres/holdfast.ts', guardSuite(postgresSubject(postgresUrl)), hasPostgres],
  ['guard/redis/guard.ts', guardSuite(redisSubject(() => redis.url)), hasRedis],
  ['guard/resource/guard.ts', guardSuite(resourceSubject())],
  ['database/sqlite/holdfast.ts', sqliteSuite('better-sqlite3'), true],
  ['guard/stream/guard.ts', guardSuite(streamSubject)],
  ['../../byzantine/src/metadata/guard.ts', guardSuite(metadataSubject)],
];

for (const [files, cases, canRun = true] of SUITES) {
  describe.skipIf(!canRun)(files, () => {
    for (const { name, run } of cases) test(name, run);
  });
}

// `prove orms` runs the whole suite with Mongoose, and with node:sqlite.
describe.skipIf(!hasMongo)('database/mongodb/holdfast.ts with Mongoose', () => {
  for (const [name, run] of Object.entries(MONGOOSE_CASES))
    test(name, async () => withScene(await createMongooseFixture(mongo.url), run));
});

describe('the list of suites', () => {
  const SHARED_PARTS = [
    'guard/grants/',
    'guard/marks/',
    'guard/metrics.ts',
    'testing/guard/suite.ts',
  ];
  const root = new URL('..', import.meta.url);
  const covered = SUITES.flatMap(([files]) => files.split(', '));

  /** A guard is a folder of `guard/`, or any file that exports a function such as `guardFiles` or `createHoldfast`. */
  function findUncovered(files: readonly string[]): string[] {
    const sources = ['', '../../byzantine/src/']
      .flatMap((folder) =>
        readdirSync(new URL(folder, root), { recursive: true, encoding: 'utf8' }).map(
          (path) => folder + path.replaceAll('\\', '/'),
        ),
      )
      .filter((path) => /(?<!\.test)\.ts$/.test(path));
    const folders = sources.flatMap((path) => path.match(/^guard\/[^/]+\//) ?? []);
    const openers = sources.filter((path) =>
      /^export (async )?function (guard(ed)?[A-Z]|createHoldfast)/m.test(
        readFileSync(new URL(path, root), 'utf8'),
      ),
    );
    return [...new Set([...folders, ...openers])].filter(
      (guard) => !SHARED_PARTS.includes(guard) && !files.some((file) => file.startsWith(guard)),
    );
  }

  test('covers every guard', () => expect(findUncovered(covered)).toEqual([]));

  test("control: the check notices any guard that's left out", () => {
    for (const file of covered)
      expect(findUncovered(covered.filter((other) => other !== file)), file).not.toEqual([]);
  });
});

describe('control: a planted fault fails the suite', () => {
  const runCase = (cases: SuiteCase[], pattern: RegExp) =>
    cases.find(({ name }) => pattern.test(name))!.run();
  type Plant = (good: DatabaseAdapter<Sql>, pool: pg.Pool) => Partial<DatabaseAdapter<Sql>>;
  const FAULTS: readonly (readonly [
    fault: string,
    caughtBy: RegExp,
    harm: RegExp,
    plant: Plant,
  ])[] = [
    [
      'no row lock',
      /older holder pauses.*with an/,
      /was lost/,
      (good) => ({ lockMark: good.readMark }),
    ],
    [
      'no lock on a missing row',
      /newer holder pauses.*without/,
      /wrote after a newer/,
      () => ({
        lockMark: async (tx, key) =>
          (await tx.query('select mark from marks where key = $1 for update', [key])).rows[0]?.mark,
      }),
    ],
    [
      'the mark is not saved',
      /newer holder writes/,
      /Missing expected rejection/,
      () => ({ saveMark: async () => {} }),
    ],
    [
      'the marks are in memory',
      /survives reopening/,
      /Missing expected rejection/,
      () => {
        const marks = new Map<string, string>();
        return {
          lockMark: async (_, key) => marks.get(key),
          saveMark: async (_, key, mark) => marks.set(key, mark),
        };
      },
    ],
    [
      'no rollback',
      /rolled back/,
      /'x'/,
      (good) => ({
        transaction: (body, scope) => good.transaction((tx) => body(tx).catch(() => {}), scope),
      }),
    ],
    [
      'no transaction',
      /older holder pauses/,
      /was lost/,
      (_, pool) => ({ transaction: (body) => body(pool) }),
    ],
    [
      'a handle that outlives its transaction',
      /handle can't be used/,
      /Missing expected rejection/,
      (good) => ({
        transaction: (body, scope) => good.transaction(body, { ...scope, ensureOpen: () => {} }),
      }),
    ],
  ];

  test.skipIf(!hasPostgres).each(FAULTS)('%s', async (_, caughtBy, harm, plant) => {
    const subject = adapterSubject(postgresUrl, (pool) => ({
      ...pgAdapter(pool),
      ...plant(pgAdapter(pool), pool),
    }));
    await expect(runCase(guardSuite(subject), caughtBy)).rejects.toThrow(harm);
  });

  test.each([
    ['writes after it has raised the mark', 'millisecond'],
    ['has no compare-and-swap', 'millisecond'],
    ['has no compare-and-swap', 'microtask'],
  ] as const)('a resource that %s, with a race window of one %s', async (fault, gap) => {
    const subject = tornSubject(fault, () => (gap === 'microtask' ? Promise.resolve() : pause(1)));
    await expect(runCase(guardSuite(subject), /continuously/)).rejects.toThrow(
      'after a newer holder had read',
    );
  });

  test('a resource that only checks its high-water mark before the callback', async () => {
    const cases = guardSuite(resourceSubject('unchecked writes'));
    await expect(runCase(cases, /older holder pauses/)).rejects.toThrow('was lost');
  });
});

test('`lacks` accepts only known features, each with a reason', () => {
  for (const lacks of [{ rollback: '' }, { fencing: 'too hard' }]) {
    expect(() => guardSuite({ ...fileSubject, lacks: lacks as never })).toThrow(
      'expected a reason',
    );
  }
});
