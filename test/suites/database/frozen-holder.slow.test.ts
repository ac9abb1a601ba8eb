/**
 * Freezes a holder inside its fenced transaction, with each recommended setup. A successor sells the
 * seat, and the old holder then wakes up and tries to sell it too. The holder's pool is busy, because
 * a client may only reuse a lost transaction's connection if other queries are waiting for one.
 */
import { fork } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { hasPostgres } from '#support/postgres-backend.ts';
import { installed } from '#support/servers/daemon.ts';
import { startPgBouncer } from '#support/servers/postgres.ts';
import { connect } from '../../../packages/holdfast/src/index.ts';
import { SOURCE_FLAGS } from '../../../scripts/source.mjs';
import { ask, nextMessage } from '../../experiments/support/child.ts';
import type { Task } from './frozen-holder/holder.ts';
import {
  CONTROL,
  type Group,
  listMethods,
  listSetups,
  type Method,
} from './frozen-holder/setups.ts';
import { startMongoShop } from './mongodb.ts';
import type { Server } from './pair.ts';
import { startMysqlShop, startPostgresShop } from './sql.ts';

const HOLDER = new URL('frozen-holder/holder.ts', import.meta.url);

async function startBehindPgBouncer(): Promise<Server> {
  const server = await startPostgresShop();
  const port = Number(new URL(server.url).port);
  const pooler = await startPgBouncer({ port }, { role: 'app', poolSize: 80 });
  return { ...server, url: pooler.url, stop: () => pooler.stop().finally(server.stop) };
}

const DATABASES: [name: string, isInstalled: boolean, start: () => Promise<Server>, Group[]][] = [
  ['PostgreSQL', hasPostgres, startPostgresShop, ['PostgreSQL', 'implicit transactions']],
  ['PgBouncer', hasPostgres && installed('pgbouncer'), startBehindPgBouncer, ['PostgreSQL']],
  ['MySQL', installed('mariadbd'), startMysqlShop, ['MySQL', 'implicit transactions']],
  ['MongoDB', installed('mongod'), startMongoShop, ['MongoDB']],
];

/** Returns how far each setup's holder got, and who ended up with its seat. */
async function freezeHolders(server: Server, group: Group, method: Method, locksUrl: string) {
  await using locks = await connect(locksUrl, { log: () => {} });
  const successor = await server.openDriver(server.url, 4);
  onTestFinished(async () => void (await successor.close()));
  await using holdfast = await successor.guard({ locks });
  const setups = listSetups(group, method);
  const seats = setups.map(() => randomUUID());
  // A serialized grant never notices that it was released, so only the database can reject its writes.
  const grants = method === 'withLock' ? [] : await Promise.all(seats.map((s) => locks.acquire(s)));
  const bookings = seats.map((seat, i) => ({ seat, grant: grants[i]?.toString() }));
  const task: Task = { group, method, url: server.url, locks: locksUrl, bookings };
  const holder = fork(HOLDER, [JSON.stringify(task)], { execArgv: SOURCE_FLAGS });
  onTestFinished(() => void holder.kill('SIGKILL'));

  const states = await nextMessage<string[]>(holder);
  holder.kill('SIGSTOP');
  await Promise.all(grants.map((grant) => grant.release()));
  const sell = (seat: string) =>
    holdfast.withLock(seat, async (tx) => await successor.sell(tx, { seat, customer: 'new' }));
  await Promise.all(seats.map(sell));
  holder.kill('SIGCONT');
  expect(await ask(holder, 'resume')).toBe('finished');
  const customers = await Promise.all(seats.map(server.readCustomers));
  return setups.map(
    ({ name }, i) => `${name}: ${states[i]}, sold to ${[...new Set(customers[i])]}`,
  );
}

function describeExpected(name: string, method: Method): string {
  if (name === CONTROL) return `${name}: frozen, sold to new,old`;
  const isRejected = method === 'fence' && name.endsWith('postgres.js 3');
  return `${name}: ${isRejected ? 'unsupported' : 'frozen'}, sold to new`;
}

for (const [database, isInstalled, start, groups] of DATABASES)
  describe.skipIf(!isInstalled)(`on ${database} with a busy pool`, () => {
    let server: Server;
    beforeAll(async () => {
      server = await start();
    }, 120_000);
    afterAll(() => server.stop());

    for (const group of groups)
      test.each(listMethods(group))(
        `a holder that froze after \`%s\` can't write through any client for ${group}`,
        { timeout: 120_000 },
        async (method) => {
          expect(await freezeHolders(server, group, method, server.url)).toEqual(
            listSetups(group, method).map(({ name }) => describeExpected(name, method)),
          );
        },
      );
  });
