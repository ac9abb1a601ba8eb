/** Starts PostgreSQL on a temporary cluster, and PgBouncer in transaction mode in front of it. */
import { execFile, spawnSync } from 'node:child_process';
import {
  chownSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { locate } from '../../../scripts/packages.mjs';
import { eventually } from '../waiting.ts';
import {
  accepts,
  account,
  COMMAND_MS_MAX,
  type Daemon,
  freePort,
  freshDirectory,
  startDaemon,
  subdirectory,
  type User,
} from './daemon.ts';

const CACHE = new URL('../../../.cache', import.meta.url).pathname;

/** The exit code and output of a command. */
interface CommandResult {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

export interface Postgres extends Daemon {
  /** `postgres://postgres@127.0.0.1:PORT/postgres` */
  readonly url: string;
  /** Runs a statement with psql. */
  psql(sql: string): Promise<CommandResult>;
  /** Starts the same cluster again after `kill()`, on the same port. */
  restart(): Promise<Postgres>;
}

export interface PostgresOptions {
  /** Settings for postgresql.conf, such as `{ synchronous_commit: 'off' }`. */
  readonly settings?: Readonly<Record<string, string | number>>;
}

export const postgresCommands = ['initdb', 'postgres', 'psql', 'pg_isready'] as const;

export async function startPostgres(options: PostgresOptions = {}): Promise<Postgres> {
  const user = account('postgres');
  const directory = freshDirectory('postgres', user);
  const data = join(directory, 'data');
  try {
    makeCluster(data, user);
  } catch (error) {
    rmSync(directory, { recursive: true, force: true });
    throw error;
  }
  return await serve(directory, data, await freePort(), options, user);
}

/**
 * Creates an empty cluster by copying a cached template, because `initdb` takes ten times as long.
 */
function makeCluster(data: string, user: User | undefined): void {
  const [version] = run('initdb', ['--version']).match(/\d+/)!;
  const template = join(CACHE, `postgres-cluster-${version}`);
  if (existsSync(template)) {
    // The `/.` copies the contents even if the template is a symbolic link. Otherwise, the server
    // would modify the template.
    run('cp', ['-a', `${template}/.`, data]);
    return;
  }
  run('initdb', ['-D', data, '-U', 'postgres', '-A', 'trust', '-E', 'UTF8', '--no-sync'], user);
  const own = `${template}.${process.pid}`;
  mkdirSync(CACHE, { recursive: true });
  run('cp', ['-a', data, own]);
  try {
    renameSync(own, template);
  } catch {
    // Another process created the template first, so keep its copy.
    rmSync(own, { recursive: true });
  }
}

/**
 * Starts a standby that streams from the primary. `psql('select pg_promote()')` makes it a primary.
 */
export async function startStandby(primary: Postgres): Promise<Postgres> {
  const user = account('postgres');
  const directory = freshDirectory('standby', user);
  const data = join(directory, 'data');
  try {
    run('pg_basebackup', ['-d', primary.url, '-D', data, '-R', '-c', 'fast', '--no-sync'], user);
  } catch (error) {
    rmSync(directory, { recursive: true, force: true });
    throw error;
  }
  return await serve(directory, data, await freePort(), {}, user);
}

/** Disconnects a standby from its primary, so that it falls behind. */
export async function stopReplication(standby: Postgres): Promise<void> {
  const count = async () =>
    (await standby.psql('select count(*) from pg_stat_wal_receiver')).stdout;
  await eventually(async () => (await count()) === '1', 'the start of the replication');
  await standby.psql(`alter system set primary_conninfo = ''`);
  await standby.psql('select pg_reload_conf()');
  await eventually(async () => (await count()) === '0', 'the end of the replication');
}

/** Until the promise settles, cancels every commit that's waiting for the synchronous standby. */
export async function whileCancellingWaits<T>(server: Postgres, promise: Promise<T>): Promise<T> {
  let isDone = false;
  const cancelling = eventually(async () => {
    await server.psql(
      "select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'",
    );
    return isDone;
  }, 'the promise to settle');
  try {
    return await promise;
  } finally {
    isDone = true;
    await cancelling;
  }
}

/** Makes commits wait for a synchronous standby that does not exist. */
export async function loseStandby(server: Postgres): Promise<void> {
  await server.psql("alter system set synchronous_standby_names = 'lost'");
  await server.psql('select pg_reload_conf()');
  // `show` reports the new setting immediately, but commits only start waiting once the
  // checkpointer has read it, so test with a real write.
  const write = `set synchronous_commit = on; set client_min_messages = warning; comment on schema public is 'probe'`;
  const hasWaited = async () => (await server.psql(write)).stderr.includes('canceling wait');
  await whileCancellingWaits(server, eventually(hasWaited, 'a commit that waits'));
}

/** Kills the server with all its processes. */
export async function killServer(server: Postgres): Promise<void> {
  const children = childrenOf(server.pid);
  await server.kill();
  for (const pid of children) {
    try {
      process.kill(pid, 'SIGKILL');
    } catch {
      // The process already exited along with its parent.
    }
  }
}

function childrenOf(parent: number): number[] {
  return readdirSync('/proc')
    .filter((name) => /^[0-9]+$/.test(name))
    .filter((name) => {
      try {
        const stat = readFileSync(`/proc/${name}/stat`, 'utf8');
        return Number(stat.slice(stat.lastIndexOf(')') + 2).split(' ')[1]) === parent;
      } catch {
        return false;
      }
    })
    .map(Number);
}

async function serve(
  directory: string,
  data: string,
  port: number,
  options: PostgresOptions,
  user: User | undefined,
): Promise<Postgres> {
  const settings = { max_connections: 200, shared_buffers: '32MB', ...options.settings };
  const daemon = await startDaemon({
    command: 'postgres',
    args: [
      ...['-D', data, '-p', String(port), '-c', 'listen_addresses=127.0.0.1'],
      ...['-c', `unix_socket_directories=${directory}`],
      ...Object.entries(settings).flatMap(([name, value]) => ['-c', `${name}=${value}`]),
    ],
    port,
    directory,
    user,
    ready: async () =>
      (await accepts(port)) &&
      succeeds('pg_isready', ['-h', '127.0.0.1', '-p', String(port), '-t', '1']),
    // Immediate shutdown, because the data directory is removed anyway.
    stopSignal: 'SIGQUIT',
  });
  const url = `postgres://postgres@127.0.0.1:${port}/postgres`;
  return {
    ...daemon,
    url,
    psql: (sql) => psql(url, sql),
    restart: () => serve(directory, data, port, options, user),
  };
}

/**
 * Runs psql asynchronously, because it may have to wait for a lock that a transaction in this
 * process holds.
 */
function psql(url: string, sql: string): Promise<CommandResult> {
  const args = ['-X', '-q', '-A', '-t', '-v', 'ON_ERROR_STOP=1', '-d', url, '-c', sql];
  return new Promise((resolve) => {
    const child = execFile(
      locate('psql')!,
      args,
      { timeout: COMMAND_MS_MAX },
      (_error, stdout, stderr) => {
        resolve({ code: child.exitCode ?? -1, stdout: stdout.trim(), stderr: stderr.trim() });
      },
    );
  });
}

/**
 * Plants an operator that always fails in `public`, for every pair of common types that doesn't
 * have a built-in one. PostgreSQL prefers an exact match to a cast, so it calls these unless the
 * search path excludes them.
 */
export const PLANT_OPERATORS = `do $$
declare
  types regtype[] := '{text,integer,bigint,boolean,oid,regnamespace,jsonb}';
  names text[] := '{||,=,<>,<,>,<=,>=,+,-,*,/,->,->>,?,&,|}';
  left_type regtype; right_type regtype; name text;
begin
  foreach left_type in array types loop
    foreach right_type in array types loop
      execute format('create function public.planted(%s, %s) returns boolean language plpgsql
        as ''begin raise exception $m$a planted operator was called$m$; end''', left_type, right_type);
      for name in select unnest(names) except select oprname from pg_operator
          where oprleft = left_type and oprright = right_type loop
        execute format('create operator public.%s (leftarg = %s, rightarg = %s, function = public.planted)',
          name, left_type, right_type);
      end loop;
    end loop;
  end loop;
end $$`;

export interface PgBouncer extends Daemon {
  /**
   * Replace the last path segment with `/locks` to reach the same database through a second pool.
   */
  readonly url: string;
}

export interface PgBouncerOptions {
  readonly poolMode?: 'transaction' | 'session' | 'statement';
  /**
   * The number of server connections. The default is small so that clients have to share
   * connections.
   */
  readonly poolSize?: number;
  /** The only role that may log in. */
  readonly role?: string;
}

export async function startPgBouncer(
  postgres: Pick<Postgres, 'port'>,
  { poolMode = 'transaction', poolSize = 2, role = 'postgres' }: PgBouncerOptions = {},
): Promise<PgBouncer> {
  const user = account('postgres');
  const directory = freshDirectory('pgbouncer', user);
  const port = await freePort();
  const sockets = subdirectory(directory, 'sockets', user);
  const users = join(directory, 'users.txt');
  const config = join(directory, 'pgbouncer.ini');
  writeFileSync(users, `"${role}" ""\n`);
  writeFileSync(
    config,
    [
      '[databases]',
      `* = host=127.0.0.1 port=${postgres.port} user=${role}`,
      `locks = host=127.0.0.1 port=${postgres.port} user=${role} dbname=postgres`,
      '[pgbouncer]',
      'listen_addr = 127.0.0.1',
      `listen_port = ${port}`,
      `unix_socket_dir = ${sockets}`,
      'auth_type = trust',
      `auth_file = ${users}`,
      `pool_mode = ${poolMode}`,
      `default_pool_size = ${poolSize}`,
      'max_client_conn = 500',
      'server_login_retry = 1',
      'ignore_startup_parameters = extra_float_digits',
      '',
    ].join('\n'),
  );
  for (const path of [users, config]) if (user) chownSync(path, user.uid, user.gid);
  const daemon = await startDaemon({ command: 'pgbouncer', args: [config], port, directory, user });
  return { ...daemon, url: `postgres://${role}@127.0.0.1:${port}/postgres` };
}

function run(command: string, args: readonly string[], user?: User): string {
  const { status, stdout, stderr } = spawnSync(locate(command)!, args, {
    cwd: '/',
    encoding: 'utf8',
    timeout: COMMAND_MS_MAX,
    ...user,
  });
  if (status !== 0) throw new Error(`${command} failed: ${stderr}`);
  return stdout;
}

function succeeds(command: string, args: readonly string[]): boolean {
  return (
    spawnSync(locate(command)!, args, { stdio: 'ignore', timeout: COMMAND_MS_MAX }).status === 0
  );
}
