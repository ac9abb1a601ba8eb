/**
 * Fills in missing `package-lock.json` entries after `npm install`. npm omits optional packages
 * that it couldn't look up, which makes `npm ci` reject the lockfile on every machine. These
 * packages are binaries for other platforms, and their names tell us the platform. The registry
 * supplies the integrity hash.
 */
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { pathToFileURL } from 'node:url';

/** Returns whether `name` resolves from `path` to a package in the lockfile. */
function isResolvable(packages, path, name) {
  for (let at = path; ; at = at.slice(0, Math.max(0, at.lastIndexOf('node_modules/') - 1))) {
    const candidate = `${at === '' ? '' : `${at}/`}node_modules/${name}`;
    if (packages[candidate]) return true;
    if (at === '') return false;
  }
}

/** Returns the optional dependencies that the lock file lacks. */
export function missingOptional({ packages }) {
  return Object.entries(packages).flatMap(([path, { optionalDependencies = {}, dev }]) =>
    Object.entries(optionalDependencies)
      .filter(([name]) => !isResolvable(packages, path, name))
      .map(([name, version]) => ({ name, version, dev })),
  );
}

function readIntegrity(name, version) {
  const args = ['view', `${name}@${version}`, 'dist.integrity'];
  const integrity = execFileSync('npm', args, { encoding: 'utf8' }).trim();
  if (integrity) return integrity;
  throw new Error(
    `The registry has no integrity hash for ${name}@${version}. Use another version.`,
  );
}

function complete(lock) {
  const { '': root, ...rest } = lock.packages;
  for (const { name, version, dev } of missingOptional(lock)) {
    const system = /-(android|darwin|freebsd|linux|win32)-(arm64|arm|ia32|x64)(-musl)?$/.exec(name);
    if (!system || !/^\d/.test(version))
      throw new Error(`Can't determine the platform from the package name ${name}.`);
    const [, os, cpu, musl] = system;
    rest[`node_modules/${name}`] = {
      version,
      integrity: readIntegrity(name, version),
      cpu: [cpu],
      ...(dev && { dev }),
      ...(musl && { libc: ['musl'] }),
      optional: true,
      os: [os],
    };
  }
  const sorted = Object.entries(rest).sort(([a], [b]) => a.localeCompare(b, 'en'));
  return { ...lock, packages: { '': root, ...Object.fromEntries(sorted) } };
}

if (import.meta.url === pathToFileURL(process.argv[1] ?? '').href) {
  const lock = JSON.parse(readFileSync('package-lock.json', 'utf8'));
  writeFileSync('package-lock.json', `${JSON.stringify(complete(lock), null, 2)}\n`);
}
