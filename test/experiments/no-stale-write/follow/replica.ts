/**
 * Runs one client's takeovers in each configuration, and reports whether any copy of `pg` was
 * patched.
 */
import { createRequire } from 'node:module';
import { seededRandom } from '../../../../packages/holdfast/src/base/random.ts';
import { runTakeovers, type Tally } from './takeovers.ts';

const [client, side, settings, seed] = process.argv.slice(2);
const require = createRequire(import.meta.url);
const copies = [require, createRequire(require.resolve('@mikro-orm/postgresql'))].map((load) =>
  load('pg'),
);

function listMethods(): unknown[] {
  return copies
    .flatMap(({ Client, Query, Connection, Pool }) => [
      Client,
      Query,
      Connection,
      Pool,
      Object.getPrototypeOf(Pool),
    ])
    .flatMap(({ prototype }) => Object.values(Object.getOwnPropertyDescriptors(prototype)))
    .map(({ value }) => value);
}

// Silence Sequelize and Knex, which log every rejected commit and closed connection.
Object.assign(console, { warn() {}, log() {} });

const before = listMethods();
const plan = { client: client!, follow: side === 'follow', random: seededRandom(Number(seed)) };
const tallies: Tally[] = [];
for (const setting of JSON.parse(settings!))
  tallies.push(await runTakeovers({ ...plan, ...setting }));
const isPatched = listMethods().some((method, at) => method !== before[at]);
process.send!({ tallies, isPatched }, () => process.disconnect!());
