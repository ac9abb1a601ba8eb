/**
 * Installs system packages on demand. `missing` lists the packages that aren't installed. `install`
 * installs what it can and returns the rest.
 *
 * Debian packages require root and apt-get, and conda-forge packages (`conda-forge:NAME`) require
 * micromamba. If Debian packages can't be installed, PostgreSQL and Redis come from conda-forge
 * instead.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { fileURLToPath } from 'node:url';

/** Benchmarks run this file from a compiled copy. */
const ROOT = fileURLToPath(new URL('..', import.meta.url)).replace(/\.cache\/bench\/$/, '');
const CONDA_PREFIX = join(ROOT, '.cache/conda-forge');
/** These packages have the same name in Debian and in conda-forge. */
const CONDA_FALLBACKS = ['postgresql', 'redis-server'];
/**
 * `CONDA_FALLBACKS` are searched first, so that `psql` and `pg_dump` match the server's version.
 */
const FALLBACK_PREFIX = join(ROOT, '.cache/servers');
const DEBIAN_POSTGRES = '/usr/lib/postgresql';
/** Stubs for the programs that Debian's install scripts use to start and enable services. */
const NO_SERVICES = fileURLToPath(new URL('no-services', import.meta.url));
const CONDA = 'conda-forge:';

/** Returns the folders to search for executables. Some servers are installed outside PATH. */
function listDirectories() {
  const versions = existsSync(DEBIAN_POSTGRES) ? readdirSync(DEBIAN_POSTGRES) : [];
  return [
    join(FALLBACK_PREFIX, 'bin'),
    ...(process.env.PATH ?? '').split(delimiter),
    '/usr/sbin',
    '/sbin',
    ...versions.sort((a, b) => b - a).map((version) => join(DEBIAN_POSTGRES, version, 'bin')),
    join(CONDA_PREFIX, 'bin'),
  ];
}

/** Returns true during a quick test run if the command is reserved for `--all`. */
export function isWithheld(command) {
  return process.env.HOLDFAST_TEST_WITHOUT?.split(',').includes(command) ?? false;
}

/**
 * Returns a command's full path, or `undefined` if it isn't installed. A name that starts with a
 * slash is treated as a path. Throws if a quick test asks for a command that's reserved for
 * `--all`.
 */
export function locate(command) {
  if (isWithheld(command)) {
    throw new Error(`Quick tests can't use ${command}. Move the test to a *.slow.test.ts file.`);
  }
  if (command.startsWith('/')) return existsSync(command) ? command : undefined;
  return listDirectories()
    .map((directory) => join(directory, command))
    .find((path) => existsSync(path));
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
  const fromConda = wanted.filter((name) => name.startsWith(CONDA));
  installFromConda(
    fromConda.map((name) => name.slice(CONDA.length)),
    CONDA_PREFIX,
  );
  if (process.getuid?.() === 0) installFromDebian(wanted.filter((name) => !name.startsWith(CONDA)));
  installFromConda(
    missing(needs).filter((name) => CONDA_FALLBACKS.includes(name)),
    FALLBACK_PREFIX,
  );
  return missing(needs);
}

function installFromConda(packages, prefix) {
  const micromamba = locate('micromamba');
  if (packages.length === 0 || !micromamba) return;
  console.error(`Installing ${packages.join(', ')} from conda-forge into ${prefix}…`);
  const verb = existsSync(prefix) ? 'install' : 'create';
  const args = [verb, '--yes', '--quiet', '--prefix', prefix, '--channel', 'conda-forge'];
  spawnSync(micromamba, [...args, ...packages], { stdio: ['ignore', 'ignore', 'inherit'] });
}

function installFromDebian(wanted) {
  if (wanted.length === 0 || !locate('apt-get')) return;
  console.error(
    `Installing Debian packages (their services won't be started or enabled): ${wanted.join(', ')}…`,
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
