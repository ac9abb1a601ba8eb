/** The long-running programs in the docs, and how to tell that each one is making progress. */
import { existsSync, readFileSync, statSync, symlinkSync } from 'node:fs';
import { get } from 'node:http';
import { join, resolve } from 'node:path';
import { text } from 'node:stream/consumers';
import {
  portQuickStart,
  QUICK_START_PACKAGES,
  readActivity,
  readQuickStart,
} from '#support/quick-start.ts';
import { replaceOnce } from '#support/replace-once.ts';
import { listProducts, type Product } from '#support/servers/lock-databases.ts';
import { findBlocks } from '../../../../scripts/markdown.ts';
import { installPacked } from '../../../../scripts/packed.mjs';
import { SOURCE_FLAGS } from '../../../../scripts/source.mjs';
import { installFromHistory, readHistory } from '../../support/history.ts';
import type { Counter, Program } from './deployment.ts';

/** The last commit of 1.0.0-rc.4. */
const RC4 = 'd82cb241dc45628d44c16ffa6ca81bd5ddacc179';
const PACKAGES = ['pg', 'ioredis', 'drizzle-orm', 'pino', 'prom-client', ...QUICK_START_PACKAGES];
const NO_DATABASE = 'guides/without-a-database';

/** The two functions that the jobs guide leaves to the reader. */
const JOB_PREAMBLE = `
const download = (file, page) => new Promise((resolve) => setTimeout(resolve, 1000, [\`\${file} \${page}\`]));
const insert = (tx, rows) => tx.query('insert into pages select unnest($1::text[])', [rows]);
`;

export function installCurrent(project: string): Promise<void> {
  return installPacked(project, PACKAGES);
}

/** Installs the sources of rc.4 from the Git history. */
export function installControl(project: string): void {
  installFromHistory(RC4, join(project, 'node_modules/holdfast'));
  symlinkSync(resolve('node_modules/pg'), join(project, 'node_modules/pg'));
}

export function readControl(): Program {
  return {
    name: 'README on rc.4',
    faulted: 'postgres',
    files: { 'app.mjs': findBlock(String(readHistory('show', `${RC4}:README.md`)), '// app.mjs') },
    args: [...SOURCE_FLAGS, 'app.mjs'],
    ordinaryOutput: /^(Leading with|Report for) /,
    counters: { polls: countRows('polls'), reports: countRows('reports') },
  };
}

export function readPrograms(): Program[] {
  return [
    readReadme(),
    ...listProducts().map(({ product }) => portReadme(product)),
    readTutorialWorker(),
    { ...readGuide('guides/leader', 'poller.ts'), ordinaryOutput: /^\d+ leads$/ },
    { ...readGuide('guides/schedules', 'report.ts'), ordinaryOutput: /^Report for / },
    readFileLeader(),
    readRedisLeader('postgres'),
    readRedisLeader('redis'),
    readLockSchedule(undefined),
    readLockSchedule('postgres'),
    readLockSchedule('redis'),
    readJob(),
    readService(),
  ];
}

function readReadme(): Program {
  return {
    name: 'README',
    note: "adds a job, a leader, and the setup guide's SIGTERM handler",
    faulted: 'postgres',
    files: { 'app.mjs': readShutdownHandler() + readQuickStart() },
    args: ['app.mjs'],
    ordinaryOutput: /^(Only one process|Leading with|Report for) /,
    counters: {
      polls: countRows("activity where kind = 'poll'"),
      reports: countRows("activity where kind = 'report'"),
    },
  };
}

function portReadme(product: Product): Program {
  const count =
    (wanted: string): Counter =>
    async ({ otherUrl }) =>
      (await readActivity(otherUrl!)).filter(({ kind }) => kind === wanted).length;
  const code = portQuickStart(product === 'MongoDB' ? 'mongodb' : 'mysql');
  return {
    ...readReadme(),
    name: `README on ${product}`,
    note: "uses this database's driver, and adds a job, a leader, and the setup guide's SIGTERM handler",
    faulted: product,
    files: { 'app.mjs': readShutdownHandler() + code },
    counters: { polls: count('poll'), reports: count('report') },
  };
}

/** Reads a program that imports the setup guide's `db.ts`. Both come from the first tab, `pg`. */
function readGuide(name: string, file: string): Program {
  return {
    name,
    note: "adds the setup guide's SIGTERM handler",
    faulted: 'postgres',
    files: {
      ...readFiles('guides/setup', 'db.ts'),
      [file]: readShutdownHandler() + readFiles(name, file)[file],
    },
    args: [file],
    tables: findBlock(readPage('guides/setup'), 'create table'),
    counters: { events: countRows('events') },
  };
}

function readShutdownHandler(): string {
  return findBlock(readPage('guides/setup'), "process.once('SIGTERM'");
}

function readTutorialWorker(): Program {
  const files = readFiles('start/postgres', 'schema.ts', 'db.ts', 'worker.ts');
  const timer = 'setTimeout(shutDown, 10_000); // leave this out in a real service';
  return {
    name: 'start/postgres',
    note: "leaves out the 10-second timer, as the program's comment says to do in a service",
    faulted: 'postgres',
    files: { ...files, 'worker.ts': replaceOnce(files['worker.ts']!, timer, '') },
    args: ['worker.ts'],
    tables: 'create table bills (due timestamp not null)',
    counters: { bills: countRows('bills') },
  };
}

function readFileLeader(): Program {
  return {
    name: `${NO_DATABASE} (leader)`,
    faulted: undefined,
    files: readFiles(NO_DATABASE, 'poller.ts'),
    args: ['poller.ts'],
    ordinaryOutput: /^\d+ leads$/,
    counters: {
      polls: ({ folder }) => {
        const log = join(folder, 'feed/log');
        return existsSync(log) ? statSync(log).size : 0;
      },
    },
  };
}

function readRedisLeader(faulted: 'postgres' | 'redis'): Program {
  return {
    name: `guides/redis-and-postgres (${faulted})`,
    note: `the faults hit ${faulted}, while the other server stays up`,
    faulted,
    files: readFiles('guides/redis-and-postgres', 'poller.ts'),
    args: ['poller.ts'],
    ordinaryOutput: /^Leading with /,
    counters: { polls: countRows('polls') },
  };
}

function readLockSchedule(faulted: 'postgres' | 'redis' | undefined): Program {
  const page = readPage(NO_DATABASE);
  let code = findBlock(page, '// billing.ts') + findBlock(page, 'for (const signal of');
  code = replaceOnce(code, "'0 2 1 * *'", "{ every: '5s' }");
  code = replaceOnce(code, ", { timeZone: 'Europe/Berlin' }", '');
  const variable = faulted && { postgres: 'DATABASE_URL', redis: 'REDIS_URL' }[faulted];
  if (variable) code = replaceOnce(code, "'./locks'", `process.env.${variable}`);
  const ordinaryOutput = /^billing for /;
  return {
    name: `${NO_DATABASE} (schedule, ${faulted ?? 'directory'})`,
    note: `uses the page's 5-second interval and signal handler${variable ? `, and connects to ${variable}` : ''}`,
    faulted,
    files: { 'billing.ts': code },
    args: ['billing.ts'],
    ordinaryOutput,
    counters: {
      runs: ({ replicas }) =>
        replicas.flatMap(({ lines }) => lines).filter((line) => ordinaryOutput.test(line)).length,
    },
  };
}

function readJob(): Program {
  const { files, note, ...program } = readGuide('guides/jobs', 'import.ts');
  const enqueue = "await imports.enqueue({ file: 'catalog.csv' }, { id: 'january' });";
  return {
    ...program,
    note: `${note} and the functions that the page leaves out, and enqueues one job`,
    files: { ...files, 'import.ts': JOB_PREAMBLE + files['import.ts'] + enqueue },
    tables: 'create table pages (line text primary key)',
    counters: { pages: countRows('pages') },
  };
}

function readService(): Program {
  return {
    name: 'production/service',
    faulted: 'postgres',
    files: readFiles('production/service', 'service.ts'),
    args: ['service.ts'],
    counters: {
      heartbeats: countRows("holdfast_guard.jobs where state = 'completed'"),
      scrapes: countHealthyScrapes(),
    },
  };
}

function countRows(source: string): Counter {
  return async ({ database }) =>
    Number((await database.query(`select count(*) from ${source}`)).rows[0].count);
}

/** Counts the times that every running replica's metrics said that it could read the database. */
function countHealthyScrapes(): Counter {
  let count = 0;
  const scrape = (socketPath: string) =>
    new Promise<string>((resolve, reject) => {
      const options = { socketPath, agent: false, signal: AbortSignal.timeout(15_000) };
      get(options, (response) => resolve(text(response))).on('error', reject);
    });
  return async ({ replicas }) => {
    const running = replicas.filter(({ exit }) => exit === undefined);
    const pages = await Promise.all(running.map(({ socketPath }) => scrape(socketPath)));
    if (pages.every((page) => page.includes('holdfast_findings{kind="unread"} 0'))) count++;
    return count;
  };
}

function readFiles(name: string, ...files: readonly string[]): Record<string, string> {
  return Object.fromEntries(files.map((file) => [file, findBlock(readPage(name), `// ${file}`)]));
}

function readPage(name: string): string {
  return readFileSync(`docs/${name}.md`, 'utf8');
}

function findBlock(page: string, start: string): string {
  const block = findBlocks(page).find(({ code }) => code.startsWith(start));
  if (!block) throw new Error(`No code block starts with "${start}".`);
  return block.code;
}
