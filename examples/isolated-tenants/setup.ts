// Gives each tenant its own PostgreSQL role and database, and saves its URL in a file.
import { randomUUID } from 'node:crypto';
import { writeFile } from 'node:fs/promises';
import pg from 'pg';

const { ADMIN_URL = 'postgres://localhost/postgres' } = process.env;
const admin = new pg.Client(ADMIN_URL);
await admin.connect();

for (const tenant of ['bakery', 'florist']) {
  const password = randomUUID();
  await admin.query(`create role ${tenant} login password '${password}' connection limit 20`);
  await admin.query(`create database ${tenant} owner ${tenant}`);
  // By default, every role can connect to every database, which is enough to block its locks.
  await admin.query(`revoke all on database ${tenant} from public`);

  const url = `postgres://${tenant}:${password}@${admin.host}:${admin.port}/${tenant}`;
  await writeFile(`${tenant}.url`, url, { mode: 0o600 });
}
await admin.end();
