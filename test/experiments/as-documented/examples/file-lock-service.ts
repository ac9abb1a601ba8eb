/**
 * The locks are in PostgreSQL with a synchronous standby. First, the response to Anna's lock request
 * is lost, and Ben joins the queue before she retries. Then the primary is killed while Carl is
 * paused with the lock, and Dana asks the promoted standby for it.
 */
import { statSync } from 'node:fs';
import {
  killServer,
  type Postgres,
  startPostgres,
  startStandby,
} from '#support/servers/postgres.ts';
import { startProxy, type TcpProxy } from '#support/servers/proxy.ts';
import { eventually } from '#support/waiting.ts';
import type { Context, Results } from '../../../../scripts/experiment.ts';
import { type Application, countStale } from './support/application.ts';
import { PATIENCE_MS } from './support/program.ts';
import { POSTGRES_NEEDS } from './support/services.ts';
import { defineStory, withoutGuard } from './support/story.ts';

const LOCK = 'files/report';
const REPORT = 'shared/report.txt';

/**
 * Removes the branch of the installed SQL function that recognizes a retry, so the database treats
 * it as a new request. The client is unchanged.
 */
const IGNORE_REQUEST_IDS = `
  const admin = new (await import('pg')).Client(DATABASE_URL);
  await admin.connect();
  await admin.query(\`do $do$ begin
    execute replace(pg_get_functiondef('holdfast.apply'::regproc), 'if number = known.batch then', 'if false then');
  end $do$\`);
  await admin.end();
`;

interface Service {
  readonly primary: Postgres;
  readonly standby: Postgres;
  /** The one address that clients know. A failover points it at the standby. */
  readonly address: TcpProxy;
}

export const story = defineStory({
  name: 'file-lock-service',
  about: 'a retried lock request only counts once, and a promoted standby waits for the old lease',
  needs: { ...POSTGRES_NEEDS, pg_basebackup: 'postgresql' },
  expected: {
    "anna's retry keeps her token": true,
    'promotion starts a new epoch': true,
    "dana waits out carl's lease": true,
    'writes rejected as stale': 'carl',
    'names in the report': 'anna, ben, dana',
  },
  outcome: "Anna's retry only counted once, and Carl's old token couldn't erase Dana's name.",
  controls: [
    {
      name: 'without request IDs',
      change: 'the database treats a retry as a new request',
      edits: [['sign.ts', 'await using shared', `${IGNORE_REQUEST_IDS}await using shared`]],
      harm: {
        "anna's retry keeps her token": false,
        'writes rejected as stale': 'ben, carl',
        'names in the report': 'anna, dana',
      },
      damage: "Ben's name is missing. Anna's retry got a token above his, which fenced him off.",
    },
    withoutGuard('sign.ts', 'file', {
      harm: { 'writes rejected as stale': 'none', 'names in the report': 'anna, ben, carl' },
      damage: "Dana's name is missing. Carl overwrote it with a lock from the old primary.",
    }),
  ],
  async drive(app, context) {
    const service = await startService(context);
    app.env.DATABASE_URL = `postgres://postgres@127.0.0.1:${service.address.port}/postgres`;
    const retry = await loseResponse(app, service);
    const failover = await failOver(app, service);
    const names = app.read(REPORT).replaceAll('\n', ', ');
    app.highlight(`contains ${names}`, 'report');
    const rejected = Object.entries({ ...retry.outputs, ...failover.outputs })
      .filter(([, output]) => countStale(output) > 0)
      .map(([user]) => user);
    return {
      ...retry.results,
      ...failover.results,
      'writes rejected as stale': rejected.join(', ') || 'none',
      'names in the report': names,
    };
  },
});

interface Act {
  readonly results: Results;
  /** What each user's program printed. */
  readonly outputs: Readonly<Record<string, string>>;
}

async function startService({ cleanup }: Context): Promise<Service> {
  const primary = await startPostgres();
  cleanup(() => primary.stop());
  const standby = await startStandby(primary);
  cleanup(() => standby.stop());
  await query(primary, "alter system set synchronous_standby_names = '*'");
  await query(primary, 'select pg_reload_conf()');
  await waitForRow(primary, "select 1 from pg_stat_replication where sync_state = 'sync'");
  const address = await startProxy(primary.port);
  cleanup(() => address.close());
  return { primary, standby, address };
}

async function loseResponse(app: Application, { primary, address }: Service): Promise<Act> {
  address.loseResponses(new RegExp(LOCK), 1);
  // The second message that names the lock is the retry.
  const anna = app.start('anna', 'sign.ts anna', { pauseAt: { bytes: LOCK, skip: 1 } });
  await anna.paused();
  if (address.lostResponses !== 1) throw new Error("Anna's response wasn't lost.");
  const token = await query(primary, "select token from holdfast.holders where holder = 'anna'");
  app.highlight(
    `granted her first attempt with token ${token}, but the response was LOST`,
    'primary',
  );

  const ben = app.start('ben', 'sign.ts ben');
  const bensToken = await waitForRow(
    primary,
    "select token from holdfast.lock_request where state = 'waiting'",
  );
  app.say(`queues ben with token ${bensToken}, before anna's retry arrives`, 'primary');
  await anna.resume();
  const outputs = { anna: await anna.succeeded(), ben: await ben.ended() };
  return {
    results: { "anna's retry keeps her token": outputs.anna.includes(`fencing token ${token}\n`) },
    outputs,
  };
}

async function failOver(app: Application, { primary, standby, address }: Service): Promise<Act> {
  const carl = app.start('carl', 'sign.ts carl', { pauseAt: { line: 'files.write' } });
  await carl.paused();
  const oldEpoch = await query(primary, 'select epoch from holdfast.meta');
  await killServer(primary);
  await query(standby, 'select pg_promote()');
  address.target = standby.port;
  app.highlight('is KILLED, and the standby is promoted', 'primary');

  const dana = app.start('dana', 'sign.ts dana');
  // Dana's first request starts the new epoch, which invalidates Carl's session but not his lease.
  const row = await waitForRow(
    standby,
    `select epoch, extract(epoch from expires) * 1000, round(extract(epoch from expires - now()))
    from holdfast.meta, holdfast.holders join holdfast.session on id = session
    where holder = 'carl' and not is_live`,
  );
  const [epoch, expiresAtMs, secondsLeft] = row.split('|');
  app.highlight(
    `starts epoch ${epoch} (was ${oldEpoch}), but carl's lease has ${secondsLeft} s left, so dana waits`,
    'standby',
  );
  await dana.succeeded();
  const danaWroteAtMs = statSync(app.path(REPORT)).mtimeMs;
  await carl.resume();
  return {
    results: {
      'promotion starts a new epoch': epoch !== oldEpoch,
      "dana waits out carl's lease": danaWroteAtMs > Number(expiresAtMs),
    },
    outputs: { carl: await carl.ended(), dana: dana.output },
  };
}

async function query(server: Postgres, sql: string): Promise<string> {
  const { code, stdout, stderr } = await server.psql(sql);
  if (code !== 0) throw new Error(stderr);
  return stdout;
}

async function waitForRow(server: Postgres, sql: string): Promise<string> {
  let row = '';
  const hasRow = async (): Promise<boolean> => {
    row = await query(server, sql);
    return row !== '';
  };
  await eventually(hasRow, `a row from ${sql}`, PATIENCE_MS);
  return row;
}
