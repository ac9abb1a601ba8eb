// Starts a temporary server from your PostgreSQL installation when DATABASE_URL isn't set. The
// server stops when this process exits.
import { execFileSync } from 'node:child_process';
import { chownSync, existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';

const DEBIAN = '/usr/lib/postgresql';
const MISSING = `This application needs PostgreSQL 15 or newer. Either point it to a database:
  DATABASE_URL=postgres://user:password@host/database npm start
or install PostgreSQL with initdb on your PATH, and npm start will create a temporary database.`;

/** Starts the server and returns its connection URL. */
export function startTemporaryPostgres(): string {
  const programs = findPrograms();
  const data = mkdtempSync(join(tmpdir(), 'booking-'));
  console.log(`PostgreSQL: DATABASE_URL isn't set. Starting a temporary server from ${programs}.`);
  console.log(`Its data is in ${data} and will be deleted on exit.`);

  // PostgreSQL won't run as root.
  const id = (flag: string) => Number(execFileSync('id', [flag, 'postgres']));
  const user = process.getuid?.() === 0 ? { uid: id('-u'), gid: id('-g') } : undefined;
  if (user) chownSync(data, user.uid, user.gid);
  const run = (program: string, ...args: string[]) =>
    execFileSync(join(programs, program), ['-D', data, ...args], { cwd: data, ...user });

  run(
    'initdb',
    '--username=postgres',
    '--auth=trust',
    '--encoding=UTF8',
    '--no-locale',
    '--no-sync',
  );
  run('pg_ctl', 'start', '--log=log', '-o', `-h '' -k '${data}'`);
  process.once('exit', () => {
    run('pg_ctl', 'stop', '--mode=immediate');
    rmSync(data, { recursive: true });
  });
  return `postgres://postgres@localhost/postgres?host=${data}`;
}

function findPrograms(): string {
  const versions = existsSync(DEBIAN) ? readdirSync(DEBIAN).reverse() : [];
  const found = (process.env.PATH ?? '')
    .split(delimiter)
    .concat(versions.map((version) => join(DEBIAN, version, 'bin')))
    .find((folder) => existsSync(join(folder, 'initdb')));
  if (found) return found;
  console.error(MISSING);
  process.exit(1);
}
