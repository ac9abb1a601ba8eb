/**
 * Installs packages on demand. `missing` returns the absent ones. `install` names and installs them if
 * this process may, and returns those that are still missing. Debian packages need root and apt-get,
 * those of conda-forge (`conda-forge:NAME`) need micromamba.
 */
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { fileURLToPath } from 'node:url';

/** Benchmarks run this file from a compiled copy. */
const ROOT = fileURLToPath(new URL('..', import.meta.url)).replace(/\.cache\/bench\/$/, '');
const CONDA_PREFIX = join(ROOT, '.cache/conda-forge');
/** The scripts of Debian packages start and enable their services through programs that this folder replaces. */
const NO_SERVICES = fileURLToPath(new URL('no-services', import.meta.url));
const CONDA = 'conda-forge:';

/** Some daemons are installed outside of PATH. */
const DIRECTORIES = [
  ...(process.env.PATH ?? '').split(delimiter),
  '/usr/sbin',
  '/sbin',
  '/usr/lib/postgresql/15/bin',
  join(CONDA_PREFIX, 'bin'),
];

/**
 * Returns the full path of a command, or undefined. A name that begins with a slash is taken as a
 * path.
 */
export function locate(command) {
  if (command.startsWith('/')) return existsSync(command) ? command : undefined;
  return DIRECTORIES.map((directory) => join(directory, command)).find((path) => existsSync(path));
}

/** @param {Record<string, string>} needs command → package */
export function missing(needs) {
  return Object.entries(needs)
    .filter(([command]) => !locate(command))
    .map(([, name]) => name)
    .filter((name, index, all) => all.indexOf(name) === index);
}

/** @param {Record<string, string>} needs command → package */
export function install(needs) {
  const wanted = missing(needs);
  if (wanted.length === 0) return [];
  installFromConda(wanted.filter((name) => name.startsWith(CONDA)));
  installFromDebian(wanted.filter((name) => !name.startsWith(CONDA)));
  return missing(needs);
}

function installFromConda(names) {
  const micromamba = locate('micromamba');
  if (names.length === 0 || !micromamba) return;
  console.error(`installing ${names.join(', ')} into ${CONDA_PREFIX} …`);
  const packages = names.map((name) => name.slice(CONDA.length));
  const verb = existsSync(CONDA_PREFIX) ? 'install' : 'create';
  const args = [verb, '--yes', '--quiet', '--prefix', CONDA_PREFIX, '--channel', 'conda-forge'];
  spawnSync(micromamba, [...args, ...packages], { stdio: 'ignore' });
}

function installFromDebian(wanted) {
  if (wanted.length === 0 || process.getuid?.() !== 0 || !locate('apt-get')) return;
  console.error(
    `installing Debian packages, without starting or enabling their services: ${wanted.join(', ')} …`,
  );
  const env = { ...process.env, DEBIAN_FRONTEND: 'noninteractive', NEEDRESTART_SUSPEND: '1' };
  const options = [
    ...['-y', '-qq', '--no-install-recommends', '--no-upgrade', '--no-remove'],
    ...['-o', 'DPkg::Lock::Timeout=120'],
    ...['-o', `DPkg::Path=${NO_SERVICES}:/usr/sbin:/usr/bin:/sbin:/bin`],
  ];
  const run = (...args) => spawnSync('apt-get', args, { env, stdio: ['ignore', 'ignore', 'pipe'] });
  if (run('install', ...options, ...wanted).status === 0) return;
  run('update', '-qq');
  const { status, stderr } = run('install', ...options, ...wanted);
  if (status !== 0) console.error(String(stderr).trimEnd());
}
