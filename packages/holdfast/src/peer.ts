/**
 * Loads and checks optional peers: packages that only some users need, and install themselves. `package.json` accepts
 * every version of them, because a range would fail the install of an application that does not use the peer with us.
 */
import { errorMessage, HoldfastError } from './model/errors.ts';
import { VERSION } from './model/version.ts';

/** The oldest versions that work. Holdfast's own packages call `checkPackageVersion` instead. */
const OLDEST_PEERS: Readonly<Record<string, string>> = {
  '@kubernetes/client-node': '1.4.0',
  '@nestjs/common': '10.0.0',
  '@nestjs/core': '10.0.0',
  '@opentelemetry/api': '1.9.0',
  'better-sqlite3': '9.0.0',
  ioredis: '5.0.0',
  mongodb: '6.0.0',
  mysql2: '3.0.0',
  pg: '8.11.0',
  'prom-client': '15.0.0',
  redis: '5.0.0',
};

/** Each version is read only once, because some callers check for every connection. */
const versions = new Map<string, string | undefined>();

/** Refuses a peer that is too old. A version that cannot be read passes, as in a bundle. Errors: `unsupported`. */
export function checkPeer(name: string): void {
  const oldest = OLDEST_PEERS[name];
  if (!oldest) return;
  if (!versions.has(name)) versions.set(name, readVersion(name));
  const version = versions.get(name);
  if (!version || version.localeCompare(oldest, 'en', { numeric: true }) >= 0) return;
  throw new HoldfastError(
    'unsupported',
    `holdfast needs version ${oldest} or newer of "${name}", and found ${version}: npm install "${name}@^${oldest}"`,
  );
}

/** Holdfast's optional packages rely on its internals, so each checks at load time that the versions match. */
export function checkPackageVersion(name: string, version: string): void {
  if (version === VERSION) return;
  throw new HoldfastError(
    'unsupported',
    `${name} ${version} doesn't work with holdfast ${VERSION}. Install the same version of both.`,
  );
}

/** Looks for the file, because many packages do not export their `package.json`. */
function readVersion(name: string): string | undefined {
  try {
    // Bundlers would try to follow these functions if they were imported.
    const { createRequire } = process.getBuiltinModule('node:module');
    const { existsSync, readFileSync } = process.getBuiltinModule('node:fs');
    // A CommonJS bundle has no URL.
    const folders = createRequire(import.meta.url ?? __filename).resolve.paths(name);
    const file = folders?.map((folder) => `${folder}/${name}/package.json`).find(existsSync);
    return file && JSON.parse(readFileSync(file, 'utf8')).version;
  } catch {
    return undefined;
  }
}

/**
 * Imports a package, or says how to install it. `purpose` names what needs it, such as `postgres://`. The name is not a
 * literal here, so bundlers do not treat it as a dependency. Errors: `unsupported`.
 */
export async function importPeer<T>(name: string, purpose: string): Promise<T> {
  checkPeer(name);
  try {
    // Some bundlers find the package all the same. Their copy cannot load in an ES module if it calls `require`.
    const module = await import(name).catch(() => import(/* webpackIgnore: true */ name));
    return module.default ?? module;
  } catch (cause) {
    throw new HoldfastError(
      'unsupported',
      `${purpose} needs the package "${name}" beside holdfast or your bundle (npm install ${name}): ${errorMessage(cause)}`,
      { cause },
    );
  }
}
