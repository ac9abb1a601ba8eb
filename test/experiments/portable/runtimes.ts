/**
 * Installs the package tarball, and runs one program on each runtime and through each bundler. The
 * program takes locks in a directory and in PostgreSQL, and writes through a guard. The previous
 * holder's stale write must be rejected.
 *
 * The control makes the same write without the guard, and overwrites the newer value.
 *
 * The runtimes and Next.js are cached in `.cache/runtimes`. `--only bun` selects runtimes whose
 * names contain "bun".
 */

import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { build } from 'esbuild';
import { freePort } from '#support/servers/daemon.ts';
import { startPostgres } from '#support/servers/postgres.ts';
import { errorMessage } from '../../../packages/holdfast/src/model/errors.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { pack } from '../../../scripts/packed.mjs';
import { installProgram } from '../support/conda.ts';

const CACHE = resolve('.cache/runtimes');
const PROJECT = join(CACHE, 'project');
const STEP_MS_MAX = 300_000;
const PACKAGES = { next: '16', react: '19', 'react-dom': '19', pg: '8', postgres: '3' };
const FILES = {
  'main.mjs': `import { tryGuards } from './program.mjs';
    console.log(JSON.stringify(await tryGuards()));`,
  'app/route.js': `import { tryGuards } from '../program.mjs';
    export const POST = async () => Response.json(await tryGuards());`,
  'next.config.mjs': `export default { output: 'standalone', turbopack: { root: import.meta.dirname } };`,
};

type Environment = Readonly<Record<'FOLDER' | 'DATABASE_URL', string>>;
type Runtime = (env: Environment) => Promise<{ version: string; output: string }>;
/** The outcome of the stale write, and the value stored afterward with and without the guard. */
type Outcome = Readonly<Record<'late' | 'guarded' | 'control', string>>;

const RUNTIMES: Readonly<Record<string, Runtime>> = {
  node: fromConda('nodejs=26', 'node'),
  bun: fromConda('bun', 'bun'),
  deno: fromConda('deno', 'deno', 'run', '--allow-all'),
  'esbuild, minified': inBundle,
  'next.js, standalone': inRoute,
};

export const experiment: Experiment = {
  about: 'the package tarball fences writes with Node.js, Bun, Deno, esbuild, and Next.js',
  needs: { initdb: 'postgresql' },
  run,
};

async function run({ scratch, options, cleanup, log }: Context): Promise<Report> {
  const chosen = Object.entries(RUNTIMES).filter(([name]) =>
    name.includes(`${options.only ?? ''}`),
  );
  if (chosen.length === 0) throw new Error(`--only takes ${Object.keys(RUNTIMES).join('; ')}`);
  await installPackage();
  const server = await startPostgres();
  cleanup(() => server.stop());
  const outcomes: Outcome[] = [];
  for (const [at, [name, runtime]] of chosen.entries()) {
    await server.psql(`create database run${at}`);
    const DATABASE_URL = new URL(`/run${at}`, server.url).href;
    try {
      const { version, output } = await runtime({ FOLDER: join(scratch, `${at}`), DATABASE_URL });
      const { files, postgres } = JSON.parse(output) as Record<'files' | 'postgres', Outcome>;
      outcomes.push(files, postgres);
      log(
        `${name} (${version}): stale write to files: ${files.late}, PostgreSQL: ${postgres.late}`,
      );
    } catch (error) {
      log(`${name} failed: ${errorMessage(error)}`);
    }
  }
  const tried = 2 * chosen.length;
  const rejected = outcomes.filter(
    ({ late, guarded }) => late === 'stale-token' && guarded === 'second',
  );
  const lost = outcomes.filter(({ control }) => control === 'late');
  const broke = lost.length === tried;
  return {
    ok: rejected.length === tried && broke,
    results: { runtimes: chosen.length, 'stale writes': tried, rejected: rejected.length },
    control: { broke, 'updates lost': lost.length },
  };
}

async function installPackage(): Promise<void> {
  const holdfast = `file:${await pack()}`;
  const manifest = JSON.stringify({ type: 'module', dependencies: { ...PACKAGES, holdfast } });
  for (const [name, text] of Object.entries({ ...FILES, 'package.json': manifest })) {
    mkdirSync(dirname(join(PROJECT, name)), { recursive: true });
    writeFileSync(join(PROJECT, name), text);
  }
  cpSync('test/experiments/portable/runtimes/program.mjs', join(PROJECT, 'program.mjs'));
  // Remove the previous install and build. The version number doesn't change, so the tools could
  // reuse stale copies.
  for (const name of ['node_modules/holdfast', '.next']) {
    rmSync(join(PROJECT, name), { recursive: true, force: true });
  }
  await execute('npm', ['install', '--ignore-scripts', '--no-audit', '--prefer-offline']);
}

function fromConda(spec: string, name: string, ...flags: string[]): Runtime {
  return async (env) => {
    const program = installProgram(CACHE, spec, name);
    const output = await execute(program, [...flags, 'main.mjs'], { env });
    return { output, version: await readVersion(program) };
  };
}

async function inBundle(env: Environment): ReturnType<Runtime> {
  const outfile = join(PROJECT, 'bundle.mjs');
  const entryPoints = [join(PROJECT, 'main.mjs')];
  await build({
    entryPoints,
    outfile,
    bundle: true,
    minify: true,
    platform: 'node',
    format: 'esm',
  });
  const output = await execute(process.execPath, [outfile], { env });
  return { output, version: await readVersion(resolve('node_modules/.bin/esbuild')) };
}

async function inRoute(env: Environment): ReturnType<Runtime> {
  const next = join(PROJECT, 'node_modules/.bin/next');
  await execute(next, ['build']);
  // Move the server out of the project, as in a container, so that it only has the packages that
  // the build traced.
  cpSync(join(PROJECT, '.next/standalone'), env.FOLDER, {
    recursive: true,
    verbatimSymlinks: true,
  });
  const port = await freePort();
  const server = spawn(process.execPath, [join(env.FOLDER, 'server.js')], {
    env: { ...process.env, ...env, HOSTNAME: '127.0.0.1', PORT: `${port}` },
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  try {
    const signal = AbortSignal.timeout(STEP_MS_MAX);
    // The server prints its first line once it's listening.
    await Promise.race([once(server.stdout, 'data', { signal }), once(server, 'exit')]);
    const response = await fetch(`http://127.0.0.1:${port}`, { method: 'POST', signal });
    if (!response.ok) throw new Error(`the route answered ${response.status}`);
    return { output: await response.text(), version: await readVersion(next) };
  } finally {
    server.kill('SIGKILL');
  }
}

async function readVersion(program: string): Promise<string> {
  return /\d[\d.]+/.exec(await execute(program, ['--version']))![0];
}

async function execute(
  program: string,
  args: readonly string[],
  { cwd = PROJECT, env = {} } = {},
): Promise<string> {
  const all = { ...process.env, ...env, NEXT_TELEMETRY_DISABLED: '1', DENO_NO_UPDATE_CHECK: '1' };
  const ran = await promisify(execFile)(program, args, { cwd, env: all, timeout: STEP_MS_MAX });
  return ran.stdout.trim();
}
