/** Runs the programs of docs/do-you-need-a-lock.md, and those about stocks in docs/recipes.md. */
import { readFileSync } from 'node:fs';
import pg from 'pg';
import { expect, it, onTestFinished } from 'vitest';
import * as offline from '../../src/client/offline/index.ts';
import { guardPostgres, protectTable } from '../../src/guard/postgres/index.ts';
import * as holdfast from '../../src/index.ts';
import { installed } from '../support/servers/daemon.ts';
import { postgresCommands, startPostgres } from '../support/servers/postgres.ts';

const MODULES: Readonly<Record<string, Readonly<Record<string, unknown>>>> = {
  holdfast,
  'holdfast/offline': offline,
};

function programs(text: string): string[] {
  return [...text.matchAll(/```ts\n(.*?)```/gs)].map(([, program]) => program!);
}

/** Runs statements with these variables. Imports are taken from the sources. */
async function run(program: string, variables: Readonly<Record<string, unknown>>): Promise<void> {
  const imported: Record<string, unknown> = { ...variables };
  const body = program.replace(/^import \{ (.*) \} from '(.*)';$/gm, (_line, names, module) => {
    for (const name of names.split(', ')) {
      if (!(name in MODULES[module]!)) throw new Error(`${module} has no ${name}`);
      imported[name] ??= MODULES[module]![name];
    }
    return '';
  });
  const AsyncFunction = (async () => {}).constructor as FunctionConstructor;
  await AsyncFunction(...Object.keys(imported), body)(...Object.values(imported));
}

it('the programs of docs/do-you-need-a-lock.md print what the page says', async () => {
  const printed: string[] = [];
  const console = { log: (...values: unknown[]) => printed.push(values.join(' ')) };
  const connect = async () => {
    const hf = await holdfast.connect('memory:');
    onTestFinished(() => hf.close());
    return hf;
  };
  const all = programs(readFileSync('docs/do-you-need-a-lock.md', 'utf8'));
  await run(all.join('\n'), { console, connect });
  expect(printed).toEqual([
    'br_netfilter,overlay',
    'ssh-ed25519 AAAA… ben',
    'true true false',
    expect.stringContaining('this machine leads'),
  ]);
});

const lacking = !installed(...postgresCommands);

it.skipIf(lacking)(
  'the database refuses a share that was taken back, as docs/recipes.md shows',
  async () => {
    const database = await startPostgres();
    const pool = new pg.Pool({ connectionString: database.url, max: 2 });
    const hf = await holdfast.connect('memory:');
    onTestFinished(async () => {
      await hf.close();
      await pool.end();
      await database.stop();
    });
    await pool.query('create table sales (share text)');
    const db = await guardPostgres(pool);
    const [, section = ''] = /^## Stock\n(.*?)^## /ms.exec(
      readFileSync('docs/recipes.md', 'utf8'),
    )!;
    const [sale, restart, protection, reclaim] = programs(section);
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
    ${reclaim}
    result.free = (await seats.inspect()).free;
    result.late = await record(lost).catch((error) => error.code);`;
    const result: Record<string, unknown> = {};
    await run(steps, { hf, pool, db, protectTable, result, sell: () => {} });
    // One seat was sold by the first program, two by the journal, and two were recorded in the database.
    expect(result).toEqual({ free: 495, late: 'stale' });
    const other = pool.query("insert into sales (share) values ('other')");
    await expect(other).rejects.toThrow('seats/other');
  },
);
