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
      isLong: true,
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
      change: "setup.ts lets every role connect to every database, which is PostgreSQL's default",
      edits: [['setup.ts', 'await admin.query(`revoke', '// (`revoke']],
      harm: { "florist blocks bakery's lock": true },
      damage:
        "The florist connected to the bakery's database, and kept the bakery from getting one of its own locks.",
    },
    withoutGuard('ledger.ts', 'postgres', {
      isLong: true,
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
    await bakery.send('current', oldGrants);
    const intrusion = await intrude(app);
    await florist.send("the bakery's", oldGrants);
    const rival = startWorker(app, 'florist');
    const [outcome] = await rival.printed(/has to wait|leads scheduler/);
    if (outcome === 'has to wait') app.highlight("has to wait for the bakery's lock", 'florist');
    else app.say('gets its own lock and leader, under the same names', 'florist');
    await Promise.all([rival, first].map(({ child }) => endProcess(child)));
    app.say('replaces its worker, which makes the first grants old', 'bakery');

    const second = startWorker(app, 'bakery');
    await bakery.send('current', await findGrants(second));
    await Promise.all([second, bakery.program].map(({ child }) => endProcess(child)));
    await killServer(server);
    app.highlight("CRASHES along with the bakery's ledger, and both restart", 'postgres');
    server = await server.restart();
    const recovered = await startLedger(app, 'bakery');
    await recovered.send('old', oldGrants);
    await recovered.send('current', await findGrants(startWorker(app, 'bakery')));
    return {
      'florist has to wait for bakery': outcome === 'has to wait',
      ...intrusion,
      "bakery's grants accepted by florist": await countEntries(app, 'florist', "the bakery's"),
      'old grants accepted after a crash': await countEntries(app, 'bakery', 'old'),
      'current grants accepted': await countEntries(app, 'bakery', 'current'),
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
  /** Sends one entry with each grant. The entry's text says which kind of grant it came with. */
  const send = async (kind: string, grants: Record<string, string>): Promise<void> => {
    const responses = new Set<string>();
    for (const [name, grant] of Object.entries(grants)) {
      const headers = { 'holdfast-token': grant, connection: 'close' };
      const response = await fetch(`${url}/${name}`, { method: 'POST', headers, body: kind });
      responses.add(await response.text());
    }
    const line = `is sent two ledger entries with ${kind} grants: ${[...responses].join(', ')}`;
    if (kind === 'current') app.say(line, tenant);
    else app.highlight(line, tenant);
  };
  return { program, send };
}

async function countEntries(app: Application, tenant: Tenant, kind: string): Promise<number> {
  const pool = new pg.Pool({ connectionString: app.read(`${tenant}.url`) });
  const { rows } = await pool
    .query('select from ledger where entry = $1', [kind])
    .finally(() => pool.end());
  return rows.length;
}

/** Uses the florist's login on the bakery's database, with raw SQL instead of Holdfast. */
async function intrude(app: Application): Promise<Results> {
  const client = new pg.Client(new URL('/bakery', app.read('florist.url')).href);
  const attempt = async <T>(action: string, result: Promise<T>): Promise<T | undefined> => {
    const outcome = await result.then(
      () => 'succeeds',
      (error: Error) => error.message,
    );
    app.say(`tries to ${action}: ${outcome}`, 'florist');
    return await result.catch(() => undefined);
  };
  try {
    let locksRead = 0;
    if (
      await attempt(
        "connect to the bakery's database",
        client.connect().then(() => true),
      )
    ) {
      const read = "select name from holdfast.lock_request where state = 'held'";
      locksRead = (await attempt("read the bakery's locks", client.query(read)))?.rowCount ?? 0;
      const block = "select pg_advisory_lock(hashtextextended('export', 1214))";
      await attempt(
        'take the advisory lock behind the bakery\'s "export" lock',
        client.query(block),
      );
    }
    const hasFailed = await isBlocked(app.read('bakery.url'), 'export');
    app.highlight(`${hasFailed ? 'times out waiting for' : 'gets'} its "export" lock`, 'bakery');
    return {
      "bakery's locks that florist reads": locksRead,
      "florist blocks bakery's lock": hasFailed,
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
