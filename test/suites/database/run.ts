/**
 * Runs the database suite with each client. Clients run concurrently, because most cases spend
 * their time waiting.
 */

import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { afterAll, beforeAll, describe, test } from 'vitest';
import { freshDirectory } from '#support/servers/daemon.ts';
import { connect, type LockClient } from '../../../packages/holdfast/src/index.ts';
import { CALLBACK_CASES, REAL_TIME_CASES } from './cases/callbacks.ts';
import { GRANT_CASES } from './cases/grants.ts';
import { HANDLE_CASES } from './cases/handle.ts';
import { JOB_CASES } from './cases/jobs.ts';
import { JOIN_CASES } from './cases/joins.ts';
import { NAME_CASES } from './cases/names.ts';
import { NESTING_CASES } from './cases/nesting.ts';
import { POOL_CASES } from './cases/pool.ts';
import { REPEAT_CASES } from './cases/repeats.ts';
import {
  type DatabaseClient,
  type DatabaseName,
  type Feature,
  LACKS,
  type OpenClient,
  type Server,
} from './pair.ts';
import { type Case, type Guard, nothing, POOL_SIZE, type Scene } from './scene.ts';

/** Every case except the ones in `REAL_TIME_CASES`. */
export const MAIN_CASES: Case[] = [
  // The pool cases have to run before any connection is cut, because postgres.js 3 would report
  // that error to the application's next transaction.
  POOL_CASES,
  CALLBACK_CASES,
  NAME_CASES,
  NESTING_CASES,
  JOIN_CASES,
  GRANT_CASES,
  REPEAT_CASES,
  HANDLE_CASES,
  JOB_CASES,
].flat();

interface Process {
  readonly locks: LockClient;
  readonly client: DatabaseClient;
  readonly holdfast: Guard;
}

interface World {
  readonly server: Server;
  readonly locksUrl: string;
  readonly locks: LockClient;
  readonly other: Process;
}

let scenes = 0;

export function runSuite(
  database: DatabaseName,
  start: () => Promise<Server>,
  clients: Readonly<Record<string, OpenClient>>,
  { cases = [...MAIN_CASES, ...REAL_TIME_CASES] }: { readonly cases?: readonly Case[] } = {},
): void {
  let world: World;
  const opened = new Map<string, DatabaseClient>();
  const cleanUps: (() => unknown)[] = [];

  beforeAll(async () => {
    const directory = freshDirectory('locks');
    const server = await start();
    cleanUps.push(() => rmSync(directory, { recursive: true }), server.stop);
    // Loading an ORM blocks the event loop, so do that before any case holds a lock.
    for (const [name, open] of Object.entries(clients)) {
      const client = await open(server.url, POOL_SIZE);
      opened.set(name, client);
      cleanUps.push(() => opened.has(name) && client.close());
    }
    const locksUrl = server.locks ?? directory;
    const [locks, second] = [
      await connect(locksUrl, { log: nothing }),
      await connect(locksUrl, { log: nothing }),
    ];
    const client = await server.openDriver(server.url, 10);
    const other = { locks: second, client, holdfast: await client.guard({ locks: second }) };
    cleanUps.push(...[locks, second, client, other.holdfast].map((part) => () => part.close()));
    world = { server, locksUrl, locks, other };
  }, 600_000);
  afterAll(async () => {
    for (const cleanUp of cleanUps.reverse()) await cleanUp();
  });

  describe.concurrent.each(Object.keys(clients))('with %s', (name) => {
    const tracksChanges = /typeorm|nestjs|sequelize|mikro|mongoose|adapter/i.test(name);
    const lacks = (need: Feature) =>
      LACKS[need].some((one) => one === database || name.includes(one));
    const traits = { tracksChanges, canJoin: !lacks('joining a lock') };
    let own: Process;
    beforeAll(async () => {
      const { locks } = world;
      const client = opened.get(name)!;
      opened.delete(name);
      own = { locks, client, holdfast: await client.guard({ locks }) };
      return () => own.holdfast.close().then(client.close);
    });
    for (const one of cases.filter(({ needs }) => !needs.some(lacks)))
      test(one.name, { concurrent: false }, () => runCase(one, world, { ...own, ...traits }));
  });
}

async function runCase(
  { run }: Case,
  { server, locksUrl, other }: World,
  own: Process & Pick<Scene, 'tracksChanges' | 'canJoin'>,
): Promise<void> {
  const id = ++scenes;
  const seat = `${id}/a`;
  const guards: Guard[] = [];
  const sellerOf =
    ({ client }: Process) =>
    (customer: string) =>
    (tx: unknown) =>
      client.sell(tx, { seat, customer });
  try {
    await run({
      ...own,
      server,
      locksUrl,
      a: seat,
      b: `${id}/b`,
      c: `${id}/c`,
      selling: sellerOf(own),
      sell: (tx, customer) => own.client.sell(tx, { seat, customer }),
      expectSales: async (...customers) =>
        assert.deepEqual(await server.readCustomers(seat), customers),
      other: { ...other, selling: sellerOf(other) },
      async open(options) {
        const guard = await own.client.guard(options);
        guards.push(guard);
        return guard;
      },
    });
  } finally {
    for (const guard of guards) await guard.close();
  }
}
