/**
 * A lock, a job, a schedule, and a leader on SQLite, with no `locks` option. It prints one JSON
 * line for each event, and takes its commands from standard input.
 */
import { writeSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import type Database from 'better-sqlite3';
import { createHoldfast } from '../../../packages/holdfast/src/database/sqlite/index.ts';
import { loadSqlite, type SqliteClient } from './sqlite.ts';

export interface AppSettings {
  readonly driver: SqliteClient;
  readonly file: string;
  readonly journalMode?: string;
  readonly ttl?: number;
  /** Crashes just before this statement, counting from the start of the `write` command. */
  readonly crashAt?: number;
  /** The user to run as, from the start of the `write` command. */
  readonly uid?: number;
}

const settings: AppSettings = JSON.parse(process.argv[2]!);
const connect = await loadSqlite(settings.driver);
let statementsLeft = Infinity;
let nextPoll: 'normal' | 'freeze-inside' | 'freeze-outside' | 'unfenced' = 'normal';

function print(event: string, fields: object = {}): void {
  writeSync(1, `${JSON.stringify({ event, atMs: Date.now(), ...fields })}\n`);
}

function freeze(): void {
  print('frozen');
  process.kill(process.pid, 'SIGSTOP');
}

function crashBefore<T extends object>(target: T, ...methods: (keyof T)[]): T {
  for (const method of methods) {
    const original = (target[method] as (...args: unknown[]) => unknown).bind(target);
    const counted = (...args: unknown[]) => {
      if (--statementsLeft === 0) process.kill(process.pid, 'SIGKILL');
      return original(...args);
    };
    Object.assign(target, { [method]: counted });
  }
  return target;
}

function open(): Database.Database {
  const database = connect(settings.file);
  if (settings.journalMode) database.exec(`pragma journal_mode = ${settings.journalMode}`);
  if (!settings.crashAt) return database;
  const prepare = database.prepare.bind(database);
  const counting = { prepare: (sql: string) => crashBefore(prepare(sql), 'all', 'run') };
  return crashBefore(Object.assign(database, counting), 'exec');
}

function record(tx: Database.Database, kind: string, value: unknown): void {
  tx.prepare('insert into activity (kind, value) values (?, ?)').run(kind, `${value}`);
}

const holdfast = await createHoldfast(open, { ttl: settings.ttl, log: () => {} });

const COMMANDS: Readonly<Record<string, () => unknown>> = {
  async readme() {
    await holdfast.withLock('setup', (tx) => record(tx, 'setup', process.pid));
    const welcomes = holdfast.defineJob('welcome', (name: string, job) =>
      job.complete((tx) => record(tx, 'welcome', name)),
    );
    await welcomes.enqueue('Ada', { id: 'user-1' });
    holdfast.schedule('report', { every: '1s' }, (tx, run) =>
      record(tx, 'report', run.scheduledAt.toISOString()),
    );
    await COMMANDS.lead!();
  },
  lead: () =>
    holdfast.election('poller').lead(async (leadership) => {
      const { token, signal, backendId } = leadership;
      // A serialized grant has no deadline, so only the database can reject it.
      const grant = String(leadership);
      print('leading', { token, backendId });
      while (!signal.aborted) {
        const poll = nextPoll;
        nextPoll = 'normal';
        if (poll === 'freeze-outside' || poll === 'unfenced') freeze();
        if (poll === 'unfenced') record(connect(settings.file, { timeout: 30_000 }), 'poll', token);
        const write = (tx: Database.Database): void => {
          record(tx, 'poll', token);
          if (poll === 'freeze-inside') freeze();
        };
        await holdfast.withFence(grant, write, { lock: 'poller' }).then(
          () => print('wrote', { token }),
          ({ code }) => print('rejected', { code }),
        );
        await sleep(100);
      }
    }),
  async restart() {
    const { code, message } = await createHoldfast(open).catch((error) => error);
    print('restarted', { code, message });
  },
  async write() {
    if (settings.uid) {
      // Load the backend first, because the other user may not be allowed to read its source.
      await import('../../../packages/holdfast/src/backend/directory/open.ts');
      process.setuid!(settings.uid);
    }
    statementsLeft = settings.crashAt ?? Infinity;
    await holdfast.locks.withLock('a', async (grant) => {
      statementsLeft = Infinity;
      await holdfast.withFence(grant, (tx) => record(tx, 'write', grant.token));
      print('wrote', { token: grant.token, backendId: grant.backendId });
    });
  },
};

print('ready');
for await (const line of createInterface({ input: process.stdin })) {
  const command = COMMANDS[line];
  if (command)
    Promise.try(command).catch(({ code, message }) => print('failed', { code, message }));
  else nextPoll = line as typeof nextPoll;
}
process.exit();
