/**
 * The database process: PGlite, which is PostgreSQL compiled to WebAssembly, in memory and behind
 * its socket server.
 */
import { PGlite } from '@electric-sql/pglite';
import { PGLiteSocketServer } from '@electric-sql/pglite-socket';
import { report } from './parent.ts';
import { readSettings } from './settings.ts';

const db = await PGlite.create();
await db.exec(`
  create table tickets (seat int, order_id text);
  create table imported_pages (job_id text, page int, worker text);
  create table webhook_log (position serial, account text, event int);
  create table receipts (order_id text, charge jsonb);
`);
const port = readSettings().databasePort;
await new PGLiteSocketServer({ db, host: '127.0.0.1', port, maxConnections: 50 }).start();
await report({ type: 'running' });
