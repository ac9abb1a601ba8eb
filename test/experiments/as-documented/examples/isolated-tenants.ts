/**
 * Two tenants, a florist and a bakery, use the same lock and election names on one PostgreSQL
 * server. The florist tries to read, block, and replay the bakery's locks. Then the server and the
 * bakery's ledger crash, and after the restart, the ledger must still reject old grants.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import pg from 'pg';
import { killServer, type Postgres, startPostgres } from '#support/servers/postgres.ts';
import { connect, HoldfastError } from '../../../../packages/holdfast/src/index.ts';
import type { Results } from '../../../../scripts/experiment.ts';
import { endProcess } from '../../support/hosts.ts';
import type { Application } from './support/application.ts';
import type { Program } from './support/program.ts';
import { POSTGRES_NEEDS } from './support/services.ts';
import { defineStory, withoutGuard } from './support/story.ts';

type Tenant = 'bakery' | 'florist';

export const story = defineStory({
  name: 'isolated-tenants',
  about: "tenants can't see, block, or replay each other's locks, and old grants stay rejected",
  needs: POSTGRES_NEEDS,
  expected: {
    'florist has to wait for bakery': false,
    "bakery's locks that florist reads": 0,
    "florist blocks bakery's lock": false,
    "bakery's grants accepted by florist": 0,
    'old grants accepted after a crash': 0,
    'current grants accepted': 6,
  },
  outcome:
    "The florist couldn't touch the bakery's locks, and the ledgers only stored entries with current grants.",
  controls: [
    {
      name: 'without separate databases',
      change: "the florist is given the bakery's database and role",
      edits: [
        [
          'setup.ts',
          'await admin.end();',
          "await admin.end(); (await import('node:fs')).cpSync('bakery.url', 'florist.url');",
        ],
      ],
      harm: {
        'florist has to wait for bakery': true,
        "bakery's locks that florist reads": 2,
        "bakery's grants accepted by florist": 2,
      },
      damage:
        "The florist read the bakery's locks and waited for them, and its ledger accepted the bakery's grants.",
    },
    {
      name: 'without revoke',
      change: "every role can connect to every database, which is PostgreSQL's default",
      edits: [['setup.ts', 'await admin.query(`revoke', '// (`revoke']],
      harm: { "florist blocks bakery's lock": true },
      damage:
        "The florist connected to the bakery's database, and kept the bakery from getting one of its own locks.",
    },
    withoutGuard('ledger.ts', 'postgres', {
      harm: {
        "bakery's grants accepted by florist": 2,
        'old grants accepted after a crash': 2,
      },
      damage:
        "The ledgers stored entries with the other tenant's grants, and with a dead worker's.",
    }),
  ],
  async drive(app, { cleanup }) {
    let server = await startPostgres();
    cleanup(() => server.stop());
    await requirePasswords(server);
    await app.run('operator', 'setup.ts', { env: { ADMIN_URL: server.url } });
    const [bakery, florist] = [await startLedger(app, 'bakery'), await startLedger(app, 'florist')];

    const first = startWorker(app, 'bakery');
    const oldGrants = await findGrants(first);
    let current = await bakery.send("the first worker's", oldGrants);
    const intrusion = await intrude(app);
    const replayed = await florist.send("the bakery's", oldGrants);
    const rival = startWorker(app, 'florist');
    const [outcome] = await rival.printed(/has to wait|leads scheduler/);
    app.say(outcome === 'has to wait' ? outcome : 'gets its own lock and leader', 'florist');
    await Promise.all([rival, first].map(({ child }) => endProcess(child)));
    app.say('loses its first worker', 'bakery');

    const second = startWorker(app, 'bakery');
    current += await bakery.send("the second worker's", await findGrants(second));
    await Promise.all([second, bakery.program].map(({ child }) => endProcess(child)));
    await killServer(server);
    app.say("crashes along with the bakery's ledger, and both restart", 'postgres');
    server = await server.restart();
    const recovered = await startLedger(app, 'bakery');
    const old = await recovered.send("the first worker's", oldGrants);
    current += await recovered.send("a new worker's", await findGrants(startWorker(app, 'bakery')));
    return {
      'florist has to wait for bakery': outcome === 'has to wait',
      ...intrusion,
      "bakery's grants accepted by florist": replayed,
      'old grants accepted after a crash': old,
      'current grants accepted': current,
    };
  },
});

/** Test servers trust every connection, which would let one tenant log in as the other. */
async function requirePasswords(server: Postgres): Promise<void> {
  const rules = 'host all postgres 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 scram-sha-256\n';
  writeFileSync(join(server.directory, 'data/pg_hba.conf'), rules);
  await server.psql('select pg_reload_conf()');
}

function envOf(app: Application, tenant: Tenant): Record<string, string> {
  return { DATABASE_URL: app.read(`${tenant}.url`) };
}

function startWorker(app: Application, tenant: Tenant): Program {
  return app.start(tenant, 'worker.ts', { env: envOf(app, tenant), isQuiet: true });
}

/** Waits until the worker has the lock and leads the election, and returns both grants by name. */
async function findGrants(worker: Program): Promise<Record<string, string>> {
  const [, lock, leadership] = await worker.printed(/holds import: (.*)\nleads scheduler: (.*)\n/);
  return { import: lock!, scheduler: leadership! };
}

async function startLedger(app: Application, tenant: Tenant) {
  const url = await app.assignPort('PORT');
  const program = await app.serve(tenant, 'ledger.ts', { env: envOf(app, tenant), isQuiet: true });
  /** Sends one entry with each grant, and returns how many were accepted. */
  const send = async (whose: string, grants: Record<string, string>): Promise<number> => {
    let accepted = 0;
    for (const [name, grant] of Object.entries(grants)) {
      const headers = { 'holdfast-token': grant, connection: 'close' };
      const response = await fetch(`${url}/${name}`, { method: 'POST', headers, body: whose });
      app.say(`is sent ${whose} grant for "${name}": ${await response.text()}`, tenant);
      if (response.ok) accepted++;
    }
    return accepted;
  };
  return { program, send };
}

/** Uses the florist's login on the bakery's database, with raw SQL instead of Holdfast. */
async function intrude(app: Application): Promise<Results> {
  const client = new pg.Client(new URL('/bakery', app.read('florist.url')).href);
  const report = (error: Error): undefined =>
    void app.say(`is stopped: ${error.message}`, 'florist');
  try {
    app.say("tries to read and block the bakery's locks", 'florist');
    const isConnected = await client.connect().then(() => true, report);
    const query = (sql: string) => (isConnected ? client.query(sql).catch(report) : undefined);
    const locks = await query("select name from holdfast.lock_request where state = 'held'");
    await query("select pg_advisory_lock(hashtextextended('export', 1214))");
    return {
      "bakery's locks that florist reads": locks?.rowCount ?? 0,
      "florist blocks bakery's lock": await isBlocked(app.read('bakery.url'), 'export'),
    };
  } finally {
    await client.end();
  }
}

async function isBlocked(url: string, name: string): Promise<boolean> {
  await using locks = await connect(url, { log: () => {} });
  try {
    return await locks.withLock(name, () => false, { waitTimeout: '5s' });
  } catch (error) {
    if (HoldfastError.is(error, 'not-acquired')) return true;
    throw error;
  }
}
