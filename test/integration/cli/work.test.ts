/** What operators see of jobs and effects, and what they can do: the commands, the console's handler and the metrics. */

import { mkdirSync, mkdtempSync, readdirSync, rmSync, symlinkSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { dirname, join, relative } from 'node:path';
import { Registry } from 'prom-client';
import { beforeAll, expect, onTestFinished, test, vi } from 'vitest';
import { systemClock } from '../../../packages/holdfast/src/base/node/system.ts';
import { EXIT } from '../../../packages/holdfast/src/cli/exit-codes.ts';
import { loadProgram } from '../../../packages/holdfast/src/cli/program.ts';
import { findDatabase } from '../../../packages/holdfast/src/cli/work/database.ts';
import { readWork } from '../../../packages/holdfast/src/client/survey/work.ts';
import { CONSOLE_HEADER } from '../../../packages/holdfast/src/http/console-protocol.ts';
import { consoleHandler, type Handler } from '../../../packages/holdfast/src/http/index.ts';
import { connect } from '../../../packages/holdfast/src/index.ts';
import { findingMetrics } from '../../../packages/holdfast/src/integrations/metrics.ts';
import { REPORTS_MAX } from '../../../packages/holdfast/src/model/work.ts';
import { failed, runCommand } from '../../support/commands.ts';
import { temporaryDirectory } from '../../support/directory.ts';
import { freePort, installed } from '../../support/servers/daemon.ts';
import { startMysql } from '../../support/servers/mysql.ts';
import { postgresCommands } from '../../support/servers/postgres.ts';
import { buildBetterSqlite } from '../../support/stores/better-sqlite3.ts';
import { STORES, type StoreName } from '../../support/stores/index.ts';

const NEEDS = {
  postgres: postgresCommands,
  mysql: ['mariadbd'],
  sqlite: ['g++', 'make'],
  mongodb: ['mongod'],
};
const lacksSqlite = !installed(...NEEDS.sqlite);
const SECRET = 'tok_secret';
const HOSTILE = '\u001b[2J\u009b1m\u202e\r';
const CONTROLS = /(?!\n)[\p{Cc}\u202e]/u;
const fail = (): Promise<never> => Promise.reject(new Error(`no paper${HOSTILE}`));

// The command loads better-sqlite3 without the option `nativeBinding`, so the addon must be where that package searches.
beforeAll(async () => {
  if (lacksSqlite) return;
  const addon = await buildBetterSqlite();
  const root = dirname(createRequire(import.meta.url).resolve('better-sqlite3/package.json'));
  const compiled = mkdtempSync(join(tmpdir(), 'holdfast-addon-'));
  const folder = join(compiled, process.versions.node, process.platform, process.arch);
  mkdirSync(folder, { recursive: true });
  symlinkSync(addon, join(folder, 'better_sqlite3.node'));
  vi.stubEnv('NODE_BINDINGS_COMPILED_DIR', relative(root, compiled));
  return () => {
    vi.unstubAllEnvs();
    rmSync(compiled, { recursive: true });
  };
}, 600_000);

/** The store would install MySQL, which takes minutes. */
async function startMariaDb(): Promise<string> {
  const server = await startMysql();
  onTestFinished(() => server.stop());
  return server.url;
}

async function startDatabase(name: StoreName) {
  const store = await STORES[name]();
  const cleanup = (end: () => unknown): void => onTestFinished(async () => void (await end()));
  const address =
    name === 'mysql'
      ? await startMariaDb()
      : (await store.start({ cleanup, scratch: temporaryDirectory() })).address;
  const url = name === 'sqlite' ? `sqlite:${address}` : address;
  /** Leaves a failed job, an effect in doubt, and an effect with an answer that is not stored. */
  const startApplication = async () => {
    const notes = await store.open(address);
    cleanup(() => notes.close());
    const locks = temporaryDirectory();
    const hf = await connect(locks, { holder: 'api-1', ttl: '10m', log: () => {} });
    cleanup(() => hf.close());
    const db = await notes.guard({ hf });
    cleanup(() => db.close());
    await expect(
      db.job('import', (job) => (job.checkpoint ? fail() : job.commit(7).then(fail)), {
        retries: 0,
      }),
    ).rejects.toMatchObject({ code: 'job-failed' });
    await expect(db.effect('pay', { call: fail })).rejects.toMatchObject({ code: 'in-doubt' });
    await expect(
      db.effect(`login${HOSTILE}`, {
        call: () => SECRET,
        store(_, answer) {
          throw new Error(answer);
        },
      }),
    ).rejects.toThrow();
    return { hf, db, locks };
  };
  return { url, startApplication };
}

async function holdfast(line: string, input?: string) {
  const args = line.split(' ');
  return await runCommand(await loadProgram(args[0]), args, input);
}

async function ask(handler: Handler, query: string, init: RequestInit = {}) {
  const response = await handler(
    new Request(`http://localhost/?api=${query}`, { headers: { [CONSOLE_HEADER]: '1' }, ...init }),
  );
  return { status: response.status, text: await response.text() };
}

test.for(Object.keys(STORES) as StoreName[])(
  'the commands list, cancel, restart and resolve on %s',
  { timeout: 180_000 },
  async (name, { skip }) => {
    skip(!installed(...NEEDS[name]), `needs ${NEEDS[name].join(', ')}`);
    const { url, startApplication } = await startDatabase(name);
    const run = (line: string, input?: string) => holdfast(`${line} --database ${url}`, input);
    // The second command would find any table that the first one has created.
    for (const line of ['jobs', 'effects'])
      expect(await run(line)).toEqual(failed(EXIT.unavailable, 'no guard has used'));
    await using ofLocks = findDatabase({ url });
    expect(await ofLocks?.jobs.list()).toEqual(name === 'postgres' ? [] : undefined);
    await using ofConsole = findDatabase({ database: url })!;
    await expect(ofConsole.jobs.list()).rejects.toMatchObject({ code: 'not-found' });

    const { db, locks } = await startApplication();
    expect(await ofConsole.jobs.list()).toHaveLength(1);
    await using ofShop = findDatabase({ database: url, namespace: 'shop/' })!;
    expect(await ofShop.jobs.list()).toEqual([]);
    await expect(ofShop.jobs.cancel('import')).rejects.toMatchObject({ code: 'not-found' });
    for (const [line, expected] of [
      ['jobs', /import +failed +at 7 after 1 commit .*api-1.*no paper[\s\S]*restart the job/],
      ['effects', /pay +in-doubt[\s\S]*Ask the provider/],
      [`doctor --url ${locks}`, /effect-in-doubt +"pay".*\n.*failed-job +"import"/],
    ] as const) {
      const [{ out }, { out: json }] = [await run(line), await run(`${line} --json`)];
      expect(out).toMatch(expected);
      expect(out + json).not.toMatch(CONTROLS);
      expect(out + json).not.toContain(SECRET);
      expect(JSON.stringify(JSON.parse(json))).toMatch(CONTROLS);
    }

    const missing = await run(`jobs cancel ${HOSTILE}`);
    expect([missing.code, CONTROLS.test(missing.said)]).toEqual([EXIT.unavailable, false]);
    await run('jobs cancel import');
    await expect(db.job('import', fail)).rejects.toMatchObject({ code: 'cancelled' });
    await run('jobs restart import');
    expect(await db.job('import', (job) => job.checkpoint)).toBe(7);

    const notJson = await run('effects resolve pay answer', SECRET);
    expect([notJson.code, notJson.said.includes(SECRET)]).toEqual([EXIT.usage, false]);
    await run('effects resolve pay call-again');
    await expect(db.effect('pay', { call: fail })).rejects.toMatchObject({ code: 'in-doubt' });
    expect((await run('effects resolve pay call-again --attempts 1')).code).toBe(EXIT.unavailable);
    await run('effects resolve pay answer --attempts 2', `"${SECRET}"`);
    expect(await db.effect('pay', { call: fail })).toBe(SECRET);

    const call = async () => {
      await expect
        .poll(async () => (await run('effects resolve mail abandon')).code, { timeout: 30_000 })
        .toBe(0);
      return SECRET;
    };
    let answer: Promise<string> | undefined;
    await expect(
      db.effect('mail', { call: () => (answer = call()), timeLimit: '2s' }),
    ).rejects.toThrow();
    await answer;
    await expect
      .poll(async () => (await run('effects')).out, { timeout: 30_000 })
      .toMatch(/mail +late-answer[\s\S]*abandon the late answer/);
    await run('effects resolve mail abandon');
    expect((await run('effects')).out).not.toContain('mail');
  },
);

test('a wrong database is reported without its password, and is not created', async () => {
  const folder = temporaryDirectory();
  expect(await holdfast(`jobs --database sqlite:${folder}/a.db`)).toEqual(
    failed(EXIT.unavailable, 'no such file'),
  );
  expect(await holdfast(`jobs --url ${folder}/locks`)).toEqual(failed(EXIT.usage, '--database'));
  expect(await holdfast('jobs --database redis://a')).toEqual(failed(EXIT.usage, 'sqlite:PATH'));
  const port = await freePort();
  for (const url of [
    `postgres://a:${SECRET}@127.0.0.1:${port}/a`,
    `mysql://a:${SECRET}@127.0.0.1:${port}/a`,
    `mongodb://a:${SECRET}@/a`,
  ]) {
    const { out } = await holdfast(`doctor --url ${folder}/locks --database ${url}`);
    expect(out).toMatch(/warning +work +jobs and effects cannot be read/);
    expect(out).not.toContain(SECRET);
  }
  expect(readdirSync(folder)).toEqual([]);
});

test.skipIf(lacksSqlite)(
  'the console acts only if it may, and only on the chosen database',
  async () => {
    const { hf, db: first } = await (await startDatabase('sqlite')).startApplication();
    const { db } = await (await startDatabase('sqlite')).startApplication();
    const guards = [first, db];
    const mount = { path: '/', authorize: () => true };
    const [viewer, admin] = [
      consoleHandler(hf, { ...mount, guards }),
      consoleHandler(hf, { ...mount, guards, allowActions: true }),
    ];
    const before = await ask(viewer, 'work');
    expect(before.text).toContain('answered');
    expect(before.text).not.toContain(SECRET);
    expect((await ask(viewer, 'overview')).text).toMatch(/effect-in-doubt.*failed-job/);
    expect((await ask(consoleHandler(hf, mount), 'overview')).text).not.toContain('failed-job');

    const post = { method: 'POST', body: `"${SECRET}"` };
    const resolve = 'resolve-effect&name=pay&decision=answer';
    const actions = ['restart-job&name=import', 'cancel-job&name=import', `${resolve}&attempts=1`];
    for (const action of actions) {
      expect((await ask(viewer, `${action}&database=1`, post)).status).toBe(403);
      expect((await ask(admin, `${action}&database=1`, { ...post, headers: {} })).status).toBe(403);
      expect((await ask(admin, `${action}&database=1`)).status).toBe(404);
      expect((await ask(admin, `${action}&database=length`, post)).status).toBe(404);
    }
    expect((await ask(admin, `${resolve}&database=1&attempts=2`, post)).status).toBe(409);
    for (const body of ['', SECRET, '1'.repeat(2 << 20)]) {
      expect(
        await ask(admin, `${resolve}&database=1&attempts=1&answer=1`, { ...post, body }),
      ).toEqual({ status: 400, text: expect.not.stringContaining(SECRET) });
    }
    expect(await ask(viewer, 'work')).toEqual(before);

    for (const action of actions)
      expect((await ask(admin, `${action}&database=1`, post)).status).toBe(200);
    expect(await db.effect('pay', { call: fail })).toBe(SECRET);
    expect([await first.jobs.list(), await db.jobs.list()]).toMatchObject([
      [{ state: 'failed' }],
      [{ state: 'cancelled' }],
    ]);
  },
);

test.skipIf(lacksSqlite)(
  'the metrics count findings, and databases that cannot be read',
  async () => {
    const { hf, db } = await (await startDatabase('sqlite')).startApplication();
    const registry = new Registry();
    expect(() => findingMetrics(registry, hf, { guards: [hf as never] })).toThrow(
      'database guards',
    );
    findingMetrics(registry, hf, { guards: [db] });
    const found = expect.poll(async () => (await registry.metrics()).match(/[\w-]+(?="} 1$)/gm), {
      timeout: 20_000,
    });
    await found.toEqual(['effect-in-doubt', 'failed-job']);
    await db.jobs.restart('import');
    await found.toEqual(['effect-in-doubt', 'stalled-job']);
    await db.close();
    await found.toEqual(['unread']);
  },
);

test('a silent database and a list that lacks open jobs are gaps', async () => {
  const listing = (jobs: unknown) =>
    ({ jobs: { list: async () => jobs }, effects: { list: async () => [] } }) as never;
  const full = (state: string) => listing(Array(REPORTS_MAX).fill({ state }));
  const { gaps } = await readWork(
    [listing(new Promise(() => {})), full('running'), full('done')],
    systemClock,
    10,
  );
  expect(gaps).toEqual([
    expect.stringContaining('database 1 cannot be read: no answer'),
    expect.stringMatching(/only the first .* database 2/),
  ]);
});
