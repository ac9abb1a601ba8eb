/**
 * Installs the npm packages if they are missing or outdated, so that every script works in a new
 * clone.
 */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  cpSync,
  existsSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { PUBLISHED } from './workspaces.mjs';

const INSTALLED = 'node_modules/.package-lock.json';
const NODE_MAJOR_MIN = 26;
const INSTALL_MS_MAX = 600_000;
const PROGRESS_EVERY_MS = 3_000;
/** What `npm start` needs besides the library's dependencies: the compiler, bundled code, optional peers, and the demo's database. */
const FOR_RUNNING = [
  'esbuild',
  'croner',
  'preact',
  '@preact/signals',
  'pg',
  'ioredis',
  '@electric-sql/pglite',
];

const readJson = (file) => JSON.parse(readFileSync(file, 'utf8'));

export async function ensureInstalled() {
  checkNode();
  const { packages } = readJson('package-lock.json');
  // Optional packages may be missing, because they may be for other platforms.
  const paths = Object.keys(packages).filter((path) => path !== '' && !packages[path].optional);
  if (areCurrent(paths)) return;
  console.error('Installing the tools for building and testing…');
  await npm('ci', '.', paths);
}

/** Installs only what `npm start` needs and any `extras`, at the versions in the lockfile. */
export async function ensureRunnable(extras = []) {
  // Don't remove the development tools if they're already installed.
  if (existsSync('node_modules/vitest')) return await ensureInstalled();
  checkNode();
  const { devDependencies, workspaces } = readJson('package.json');
  const dependencies = Object.assign({}, ...PUBLISHED.map(({ manifest }) => manifest.dependencies));
  for (const name of [...FOR_RUNNING, ...extras]) dependencies[name] = devDependencies[name];
  const names = Object.keys(dependencies);
  const paths = names.map((name) => `node_modules/${name}`);
  if (areCurrent(paths)) return;
  console.error(`Installing ${names.join(', ')}…`);
  // npm can't install a subset of a project's dependencies, so create a separate project for them.
  const project = join('.cache', 'start');
  cpSync('package-lock.json', join(project, 'package-lock.json'));
  writeFileSync(join(project, 'package.json'), JSON.stringify({ dependencies, workspaces }));
  for (const name of readdirSync('packages')) {
    const manifest = join('packages', name, 'package.json');
    cpSync(manifest, join(project, manifest));
  }
  await npm('install', project, paths);
  rmSync('node_modules', { recursive: true, force: true });
  renameSync(join(project, 'node_modules'), 'node_modules');
}

function checkNode() {
  const { node } = process.versions;
  if (Number.parseInt(node, 10) < NODE_MAJOR_MIN)
    stop(`Node.js ${NODE_MAJOR_MIN} or newer is required, but you're running ${node}.`);
}

/** Runs npm, and reports how many of the packages at `paths` have arrived. npm's own spinner only shows in a terminal, and doesn't count. */
async function npm(verb, cwd, paths) {
  // No dependency needs its install script. See docs/adr/0004-toolchain.md.
  const options = [
    '--ignore-scripts',
    '--no-audit',
    '--no-fund',
    '--loglevel=error',
    '--no-progress',
  ];
  // Keep stdout clean for the command that runs next.
  const child = spawn('npm', [verb, ...options], {
    cwd,
    stdio: ['ignore', 2, 2],
    timeout: INSTALL_MS_MAX,
    shell: process.platform === 'win32',
  });
  const progress = setInterval(() => {
    const { length } = paths.filter((path) => existsSync(join(cwd, path, 'package.json')));
    console.error(
      `  ${length} of ${paths.length} packages after ${Math.round(process.uptime())} s`,
    );
  }, PROGRESS_EVERY_MS);
  const [status] = await once(child, 'exit');
  clearInterval(progress);
  if (status !== 0)
    stop(`npm ${verb} failed (see above). Check that the npm registry is reachable.`);
}

function areCurrent(paths) {
  if (!existsSync(INSTALLED)) return false;
  const [installed, wanted] = [INSTALLED, 'package-lock.json'].map(
    (file) => readJson(file).packages,
  );
  return paths.every(
    (path) => path in installed && installed[path].version === wanted[path].version,
  );
}

function stop(message) {
  console.error(message);
  process.exit(1);
}
