/** The database process, which runs PGlite (PostgreSQL compiled to WebAssembly) in memory. */
import { PGlite } from '@electric-sql/pglite';
import { listen } from './listen.ts';
import { onCommand, report } from './parent.ts';
import { Pooler } from './pooler.ts';
import { readAddresses } from './settings.ts';

const db = await PGlite.create();
await db.exec(`
  create table tickets (customer text, worker text, at timestamptz default now());
  create table bills (run text, customer text, worker text, at timestamptz default now());
  create table orders (id text, charge text);
`);
// Holdfast won't store locks in a server that calls itself PGlite, because PGlite's socket server
// mixes up its clients. Our pooler doesn't, so we leave that name out. Don't copy this.
await db.exec(`create or replace function pg_catalog.version() returns text
  language sql return 'PostgreSQL ' || current_setting('server_version')`);
const pooler = new Pooler(db);
onCommand('cut-off', ({ worker }) => pooler.cutOff(worker));
await listen(pooler.server, readAddresses().databasePort);
await report({ type: 'running' });
