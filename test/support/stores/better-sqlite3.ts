/**
 * Compiles the better-sqlite3 addon on first use, because this repository disables install scripts.
 */
import { execFile } from 'node:child_process';
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  realpathSync,
  renameSync,
  rmSync,
} from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join, relative, resolve } from 'node:path';
import { promisify } from 'node:util';

const BUILD_MS_MAX = 600_000;
const require = createRequire(import.meta.url);

/**
 * Returns the path to pass as the `nativeBinding` option. Only benchmarks need the optimized build,
 * which takes minutes.
 */
export async function buildBetterSqlite({
  isOptimized = false,
}: {
  isOptimized?: boolean;
} = {}): Promise<string> {
  // In `prove mutants`, the package is a symbolic link, which `require.resolve` doesn't always follow.
  const manifest = realpathSync.native(require.resolve('better-sqlite3/package.json'));
  // From version 13 on, the package contains its addons.
  const prebuilt = resolve(manifest, `../prebuilds/${process.platform}-${process.arch}.node`);
  if (existsSync(prebuilt)) return prebuilt;
  const level = isOptimized ? '-O2' : '-O0';
  const cache = resolve(manifest, '../../../.cache/better-sqlite3');
  const addon = join(
    cache,
    `${require(manifest).version}-${process.versions.modules}${level}.node`,
  );
  if (existsSync(addon)) return addon;
  mkdirSync(cache, { recursive: true });
  // Each process builds in a separate folder, because several may start at once.
  const cwd = mkdtempSync(join(cache, 'build-'));
  try {
    cpSync(dirname(manifest), cwd, { recursive: true });
    const prefix = resolve(realpathSync(process.execPath), '../..');
    const headers = existsSync(join(prefix, 'include/node/node.h'))
      ? { npm_config_nodedir: prefix }
      : {};
    const env = { ...process.env, ...headers, CFLAGS: level, CXXFLAGS: level };
    // npm gives scripts the node-gyp that it comes with.
    await promisify(execFile)('npm', ['run', 'build-release'], { cwd, env, timeout: BUILD_MS_MAX });
    renameSync(join(cwd, 'build/Release/better_sqlite3.node'), addon);
    return addon;
  } finally {
    rmSync(cwd, { recursive: true, force: true });
  }
}

/** Copies the addon into a folder. Returns the environment in which a program finds it without `nativeBinding`. */
export async function provideBetterSqlite(folder: string): Promise<Record<string, string>> {
  const { versions, platform, arch } = process;
  cpSync(
    await buildBetterSqlite(),
    join(folder, versions.node, platform, arch, 'better_sqlite3.node'),
  );
  return {
    NODE_BINDINGS_COMPILED_DIR: relative(
      dirname(require.resolve('better-sqlite3/package.json')),
      folder,
    ),
  };
}
