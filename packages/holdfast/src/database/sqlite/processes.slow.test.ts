/** Runs real processes on one SQLite file with no `locks` option, and freezes or kills them. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, copyFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as pause } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { loadSqlite } from '#support/stores/sqlite.ts';
import type { AppSettings } from '#support/stores/sqlite-app.ts';
import { SOURCE_FLAGS } from '../../../../../scripts/source.mjs';

interface Event {
  readonly event: string;
  readonly atMs: number;
  readonly token: number;
  readonly backendId: string;
}

vi.setConfig({ testTimeout: 300_000 });

const PROGRAM = fileURLToPath(
  new URL('../../../../../test/support/stores/sqlite-app.ts', import.meta.url),
);
const DEFAULT_TTL_MS = 10_000;
/** Shorter than the default only to save time. The failover test uses the default. */
const TTL_MS = 3_000;
const FAR_AHEAD = 2 ** 47;
const NOBODY = 65_534;
const poll = <T>(read: () => T) => expect.poll(read, { timeout: 60_000, interval: 20 });
const isSorted = (tokens: number[]) => tokens.every((token, at) => token >= (tokens[at - 1] ?? 0));

async function startApp(settings: AppSettings) {
  const child = spawn(process.execPath, [...SOURCE_FLAGS, PROGRAM, JSON.stringify(settings)], {
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  const ended = once(child, 'close');
  async function stop(): Promise<void> {
    child.kill('SIGKILL');
    await ended;
  }
  onTestFinished(stop);
  const events: Event[] = [];
  createInterface({ input: child.stdout }).on('line', (line) => events.push(JSON.parse(line)));
  const find = (...names: string[]) => events.find(({ event }) => names.includes(event));
  async function waitFor(...names: string[]): Promise<Event> {
    await poll(() => find(...names)).toBeDefined();
    return find(...names)!;
  }
  await waitFor('ready');
  const send = (line: string) => void child.stdin.write(`${line}\n`);
  return { child, send, find, waitFor, stop };
}

describe.each(['better-sqlite3', 'node:sqlite'] as const)('with %s', async (driver) => {
  const connect = await loadSqlite(driver);

  function start(shared: Partial<AppSettings> = {}) {
    const folder = temporaryDirectory();
    const file = join(folder, 'app.db');
    function query(sql: string): string[] {
      const connection = connect(file, { timeout: 30_000 });
      try {
        return connection
          .prepare(sql)
          .all()
          .map((row) => Object.values(row!)[0]);
      } finally {
        connection.close();
      }
    }
    const setup = connect(file);
    setup.exec('create table activity (id integer primary key, kind text, value text)');
    setup.close();
    const read = (kind: string) =>
      query(`select value from activity where kind = '${kind}' order by id`);
    const run = (own: Partial<AppSettings> = {}) => startApp({ driver, file, ...shared, ...own });
    async function writeOnce(): Promise<Event> {
      const app = await run();
      app.send('write');
      const event = await app.waitFor('wrote', 'failed');
      expect(event).toMatchObject({ event: 'wrote' });
      await app.stop();
      return event;
    }
    const loseDirectory = () => rmSync(`${file}-locks`, { recursive: true, force: true });
    const moveMarksAhead = () =>
      query(
        `update holdfast_marks set mark = json_set(mark, '$.token', ${FAR_AHEAD}) where length(key) = 64 returning 1`,
      );
    return { folder, file, read, run, writeOnce, loseDirectory, moveMarksAhead };
  }

  test('a program with default settings runs, and replaces a frozen leader within one TTL plus two seconds', async () => {
    const { read, run } = start();
    const [leader, standby] = await Promise.all([run(), run()]);
    leader.send('readme');
    await leader.waitFor('wrote');
    standby.send('readme');
    await poll(() => read('setup')).toHaveLength(2);
    await poll(() => read('report').length).toBeGreaterThan(1);
    await poll(() => read('welcome')).toEqual(['Ada']);
    expect(standby.find('leading')).toBeUndefined();

    leader.send('freeze-outside');
    const frozen = await leader.waitFor('frozen');
    const wrote = await standby.waitFor('wrote');
    expect(wrote.atMs - frozen.atMs).toBeLessThan(DEFAULT_TTL_MS + 2_000);
    leader.child.kill('SIGCONT');
    expect(await leader.waitFor('rejected')).toMatchObject({ code: 'stale-token' });

    expect(isSorted(read('poll').map(Number))).toBe(true);
    expect(read('welcome')).toEqual(['Ada']);
    const reports = read('report');
    expect(reports).toEqual([...new Set(reports)]);
  });

  test("control: a frozen leader's stale write commits if it isn't fenced", async () => {
    const { read, run } = start({ ttl: TTL_MS });
    const [leader, standby] = await Promise.all([run(), run()]);
    leader.send('lead');
    await leader.waitFor('wrote');
    standby.send('lead');
    leader.send('unfenced');
    await standby.waitFor('wrote');
    leader.child.kill('SIGCONT');
    await leader.waitFor('rejected');
    expect(isSorted(read('poll').map(Number))).toBe(false);
  });

  test.each([
    ['delete', 'kept'],
    ['wal', 'kept'],
    ['delete', 'replaced'],
  ])(
    "a leader that's frozen inside a transaction loses its leadership, but blocks its successor's writes (journal_mode = %s, directory %s)",
    async (journalMode, directory) => {
      const { read, run, writeOnce, loseDirectory } = start({ ttl: TTL_MS, journalMode });
      if (directory === 'replaced') {
        await writeOnce();
        loseDirectory();
      }
      // The standby starts before the leader pins the directory, and opens it during the freeze.
      const [leader, standby] = [await run(), await run()];
      leader.send('lead');
      await leader.waitFor('wrote');
      leader.send('freeze-inside');
      const frozen = await leader.waitFor('frozen');
      standby.send('lead');
      const leading = await standby.waitFor('leading');
      expect(leading.atMs - frozen.atMs).toBeLessThan(TTL_MS + 2_000);

      await pause(1_000);
      expect(standby.find('wrote', 'rejected')).toBeUndefined();
      leader.child.kill('SIGCONT');
      expect(await standby.waitFor('wrote', 'rejected')).toMatchObject({ token: leading.token });
      expect(isSorted(read('poll').map(Number))).toBe(true);
    },
  );

  test.each(['is new', 'has lost its directory'])(
    'processes that start at once agree on one backend, if the database %s',
    async (state) => {
      const { read, run, writeOnce, loseDirectory, moveMarksAhead } = start();
      const old = state === 'is new' ? undefined : await writeOnce();
      if (old) moveMarksAhead();
      loseDirectory();
      const apps = await Promise.all([run(), run(), run(), run()]);
      for (const app of apps) app.send('write');
      const events = await Promise.all(apps.map((app) => app.waitFor('wrote', 'failed')));
      const { backendId } = events[0]!;
      expect(events).toMatchObject(apps.map(() => ({ event: 'wrote', backendId })));
      expect(backendId).not.toBe(old?.backendId);
      expect(isSorted(read('write').map(Number))).toBe(true);
    },
  );

  test('the next process recovers after a crash at any statement of a recovery', async () => {
    const { file, run, writeOnce, loseDirectory, moveMarksAhead } = start();
    const old = await writeOnce();
    moveMarksAhead();
    copyFileSync(file, `${file}.backup`);
    let crashAt = 1;
    for (; ; crashAt++) {
      copyFileSync(`${file}.backup`, file);
      loseDirectory();
      const app = await run({ crashAt });
      app.send('write');
      await poll(() => app.find('wrote') ?? app.child.signalCode).toBeTruthy();
      if (app.find('wrote')) break;
      const next = await writeOnce();
      expect(next.token).toBeGreaterThan(FAR_AHEAD);
      expect(next.backendId).not.toBe(old.backendId);
    }
    expect(crashAt).toBeGreaterThan(10);
  });

  test("the first lock and the next startup fail with a short error if the file's folder is read-only", async () => {
    const { folder, file, run } = start();
    // Permissions don't apply to root.
    const app = await run(process.getuid?.() === 0 ? { uid: NOBODY } : {});
    chmodSync(file, 0o666);
    chmodSync(folder, 0o555);
    onTestFinished(() => chmodSync(folder, 0o700));
    app.send('write');
    expect(await app.waitFor('wrote', 'failed')).toMatchObject({
      code: 'storage-failed',
      message: `Can't create the lock directory ${file}-locks. Make the database's folder writable, or pass another directory as \`locks\`.`,
    });
    app.send('restart');
    expect(await app.waitFor('restarted')).toMatchObject({
      code: 'storage-failed',
      message: expect.stringContaining('the file and its folder writable'),
    });
  });
});
