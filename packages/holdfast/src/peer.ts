/**
 * Loads optional peer dependencies and checks their versions. `package.json` accepts any version of
 * them, because a narrower range would break the install for an application that has the package
 * but doesn't use it with Holdfast.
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

/**
 * Throws `unsupported` if the installed peer is too old. The check is skipped if the version can't
 * be read, for example in a bundle.
 */
export function checkPeer(name: string): void {
  const oldest = OLDEST_PEERS[name];
  if (!oldest) return;
  if (!versions.has(name)) versions.set(name, readVersion(name));
  const version = versions.get(name);
  if (!version || version.localeCompare(oldest, 'en', { numeric: true }) >= 0) return;
  throw new HoldfastError(
    'unsupported',
    `Holdfast needs version ${oldest} or newer of "${name}", but found ${version}. To upgrade, run: npm install "${name}@^${oldest}"`,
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

/** Our own packages aren't on npm, so installing one by name could fetch someone else's code. */
function toInstallArgument(name: string): string {
  if (!name.startsWith('@holdfast/')) return name;
  return `/path/to/${name.slice(1).replace('/', '-')}-${VERSION}.tgz`;
}

/** Reads `package.json` from disk, because many packages don't export it. */
function readVersion(name: string): string | undefined {
  try {
    // Bundlers would try to follow these functions if they were imported.
    const { createRequire } = process.getBuiltinModule('node:module');
    const { existsSync, readFileSync } = process.getBuiltinModule('node:fs');
    // `import.meta.url` is undefined in a CommonJS bundle.
    const folders = createRequire(import.meta.url ?? __filename).resolve.paths(name);
    const file = folders?.map((folder) => `${folder}/${name}/package.json`).find(existsSync);
    return file && JSON.parse(readFileSync(file, 'utf8')).version;
  } catch {
    return undefined;
  }
}

/**
 * Imports a peer, or throws `unsupported` with instructions for installing it. `purpose` is the
 * feature that needs it, such as `postgres://`. Because the name isn't a string literal, bundlers
 * don't treat the package as a dependency.
 */
export async function importPeer<T>(name: string, purpose: string): Promise<T> {
  checkPeer(name);
  try {
    // Some bundlers include the package anyway. If the bundled copy calls `require`, it can't load
    // in an ES module, so fall back to the installed copy.
    const module = await import(name).catch(() => import(/* webpackIgnore: true */ name));
    return module.default ?? module;
  } catch (cause) {
    // If the package simply isn't installed, Node's message only adds our own file paths.
    const detail = readVersion(name) ? ` The import failed with: ${errorMessage(cause)}` : '';
    throw new HoldfastError(
      'unsupported',
      `Holdfast needs the package "${name}" for ${purpose}. Install it next to holdfast or your bundle (npm install ${toInstallArgument(name)}).${detail}`,
      { cause },
    );
  }
}
