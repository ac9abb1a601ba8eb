/**
 * The README's lock and schedule on PostgreSQL, with a job and a leader added. On MySQL and MongoDB,
 * only the queries change.
 */
import { MongoClient } from 'mongodb';
import { createConnection } from 'mysql2/promise';
import { findRecipe } from './recipes.ts';
import type { LockDatabase } from './servers/lock-databases.ts';

type Store = LockDatabase['store'];

export interface Activity {
  readonly kind: string;
  readonly value: string;
}

const JOB_AND_LEADER = `
import { setTimeout as sleep } from 'node:timers/promises';

const welcomes = holdfast.defineJob('welcome', (name, job) =>
  job.complete(async (tx) => {
    await tx.query("insert into activity (kind, value) values ('welcome', $1)", [name]);
  }));
await welcomes.enqueue('Ada', { id: 'user-1' });

await holdfast.election('poller').lead(async (leadership) => {
  const { token, signal } = leadership;
  while (!signal.aborted) {
    await holdfast.withFence(leadership, (tx) => tx.query("insert into activity (kind, value) values ('poll', $1)", [token]));
    console.log('Leading with fencing token', token);
    await sleep(1000);
  }
});
`;

const FIRST_LOCK = 'await holdfast.withLock(';
const CREATE = /tx\.query\('create table[^']*'\)/;
const INSERT =
  /tx\.query\("insert into activity \(kind, value\) values \(('\w+'), \$1\)", \[([\w.]+)\]\)/g;

/** Each creates `holdfast`, and defines `record` for the rest of the program. */
const HEADERS: Readonly<Record<Store, string>> = {
  mysql: `
import { createHoldfast } from 'holdfast/mysql';
import { createPool } from 'mysql2/promise';

const pool = createPool(process.env.DATABASE_URL);
await pool.query('create table if not exists activity (id serial, kind text, value text)');
const holdfast = await createHoldfast(pool);
const record = (tx, kind, value) => tx.query('insert into activity (kind, value) values (?, ?)', [kind, String(value)]);
`,
  mongodb: `
import { createHoldfast } from 'holdfast/mongodb';
import { MongoClient } from 'mongodb';

const client = new MongoClient(process.env.DATABASE_URL);
const activity = await client.db().createCollection('activity');
const holdfast = await createHoldfast(client.db());
const record = (session, kind, value) => activity.insertOne({ kind, value: String(value) }, { session });
`,
};

export const QUICK_START_PACKAGES = ['mysql2', 'mongodb'];

export function readQuickStart(): string {
  return findRecipe('README.md', '// app.mjs') + JOB_AND_LEADER;
}

export function portQuickStart(store: Store): string {
  const program = readQuickStart();
  const ported = program
    .slice(program.indexOf(FIRST_LOCK))
    .replace(CREATE, "record(tx, 'setup', process.pid)")
    .replaceAll(INSERT, 'record(tx, $1, $2)');
  if (ported.includes('tx.query')) throw new Error("The README has a query that can't be ported.");
  return HEADERS[store] + ported;
}

/** Returns what the program has recorded, oldest first. */
export async function readActivity(url: string): Promise<Activity[]> {
  if (url.startsWith('mongodb:')) {
    await using client = new MongoClient(url, { serverSelectionTimeoutMS: 1_000 });
    return await client.db().collection<Activity>('activity').find().sort('$natural').toArray();
  }
  const connection = await createConnection(url);
  const [rows] = await connection
    .query('select * from activity order by id')
    .finally(() => connection.end());
  return rows as Activity[];
}
