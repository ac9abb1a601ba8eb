/** Runs the programs in docs/guides/offline.md. */
import { readFileSync } from 'node:fs';
import { transformSync } from 'esbuild';
import pg from 'pg';
import { expect, it, onTestFinished } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import * as offline from '../../packages/holdfast/src/client/offline/index.ts';
import {
  createHoldfast,
  protectTable,
} from '../../packages/holdfast/src/database/postgres/index.ts';
import * as holdfast from '../../packages/holdfast/src/index.ts';

const MODULES: Readonly<Record<string, Readonly<Record<string, unknown>>>> = {
  holdfast,
  'holdfast/offline': offline,
  'holdfast/postgres': { protectTable },
};

const PAGE = readFileSync('docs/guides/offline.md', 'utf8');
const [sets, sale, restart, protection, reclaim] = [...PAGE.matchAll(/```ts\n(.*?)```/gs)].map(
  ([, code]) => code!,
);

/** Runs statements with the given variables in scope. Imports resolve to the source files. */
async function run(program: string, variables: Readonly<Record<string, unknown>>): Promise<void> {
  const imported: Record<string, unknown> = { process: { argv: ['--fill'] }, ...variables };
  const body = program.replace(/^import \{ (.*) \} from '(.*)';$/gm, (_line, names, module) => {
    for (const name of names.split(', ')) {
      if (!(name in MODULES[module]!)) throw new Error(`${module} has no ${name}`);
      imported[name] ??= MODULES[module]![name];
    }
    return '';
  });
  const AsyncFunction = (async () => {}).constructor as FunctionConstructor;
  const { code } = transformSync(body, { loader: 'ts' });
  await AsyncFunction(...Object.keys(imported), code)(...Object.values(imported));
}

it('the programs print what the page says', async () => {
  const printed: string[] = [];
  const console = { log: (...values: unknown[]) => printed.push(values.join(' ')) };
  const connect = async () => {
    const locks = await holdfast.connect('memory:');
    onTestFinished(() => locks.close());
    return locks;
  };
  await run(`${sets}${sale}`, { console, connect });
  expect(printed).toEqual(['ben', 'true true false']);
});

const lacking = !installed(...postgresCommands);

it.skipIf(lacking)('the database rejects a sale from reclaimed stock', async () => {
  const database = await startPostgres();
  const pool = new pg.Pool({ connectionString: database.url, max: 2 });
  const locks = await holdfast.connect('memory:');
  onTestFinished(async () => {
    await locks.close();
    await pool.end();
    await database.stop();
  });
  await pool.query('create table sales (share text)');
  const db = await createHoldfast(pool);
  const steps = `
${sale}
    const saved = String(await seats.share(5)), journal = [1, 2];
    {
${restart}
      if (share.left !== 3) throw new Error('it has ' + share.left); }
${protection}
    const lost = await seats.share(5);
    await seats.reclaim(JSON.parse(saved).lock.split('/')[1], () => 2);
    lost.take(3);
    await record(lost);
    await record(lost);
    const lostId = lost.id;
    ${reclaim}
    result.free = (await seats.inspect()).free;
    result.late = await record(lost).catch((error) => error.code);`;
  const result: Record<string, unknown> = {};
  await run(steps, {
    connect: () => locks,
    console: { log: () => {} },
    pool,
    holdfast: db,
    result,
  });
  // Two seats were sold by the first program, two by the journal, and two were recorded in the database.
  expect(result).toEqual({ free: 494, late: 'stale-token' });
  const other = pool.query("insert into sales (share) values ('other')");
  await expect(other).rejects.toThrow('seats/other');
});
