/**
 * Checks the architecture: which module may import which, and which constructs are banned.
 * ARCHITECTURE.md draws the same table. Every ban names its replacement.
 */
import { readFileSync } from 'node:fs';
import { posix } from 'node:path';
import { describe, expect, test } from 'vitest';
import { missingOptional } from '../scripts/complete-lock.mjs';
import {
  isTest,
  plantedTree,
  readTree,
  resolveFrom,
  type SourceFile,
  type SourceTree,
} from './support/source-tree.ts';

/**
 * What every module that is not pure may import: basic types, and access to the clock, random
 * numbers and the file system.
 */
const COMMON = ['base', 'base/node', 'model'] as const;
const ENGINE = [...COMMON, 'engine/contract.ts', 'engine/pages.ts', 'engine'] as const;
const KV = [...COMMON, 'kv/model', 'kv/contract.ts', 'kv'] as const;
const CLIENT = [...COMMON, 'engine/contract.ts', 'client', 'client/schedule'] as const;

/**
 * A module is a folder or file of `src/`; the longest matching name decides. It may import itself
 * and the listed modules. Each engine is a module, so no engine can import another. Only modules
 * that list engines, the composition roots, can name one.
 */
const MODULES: Readonly<Record<string, readonly string[]>> = {
  base: [],
  'base/node': ['base'],
  model: ['base'],
  postgres: COMMON,

  'engine/contract.ts': ['base', 'model'],
  engine: [...ENGINE, 'engine/local'],
  'engine/local': ['base', 'model', 'engine/contract.ts', 'engine'],
  'engine/directory': [...ENGINE, 'engine/local', 'storage'],
  'engine/database': ENGINE,
  'engine/postgres': [...ENGINE, 'engine/database', 'postgres'],
  'engine/redis': [...ENGINE, 'engine/database'],
  'engine/etcd': [...ENGINE, ...KV],
  'engine/open.ts': [
    ...ENGINE,
    'engine/directory',
    'engine/postgres',
    'engine/redis',
    'postgres',
    'engine/etcd',
  ],

  client: [...CLIENT, 'engine/open.ts', 'engine/pages.ts'],
  'engine/pages.ts': ['engine/contract.ts'],
  'client/schedule': CLIENT,
  'index.ts': [...CLIENT, 'engine/open.ts'],
  guard: [...COMMON, 'client/schedule', 'postgres', 'guard/postgres/own-client.ts'],
  // Loaded only by a guard that has got no client.
  'guard/postgres/own-client.ts': [
    ...CLIENT,
    'engine',
    'engine/open.ts',
    'engine/postgres',
    'postgres',
  ],
  witness: [...CLIENT, 'engine/pages.ts', 'engine/open.ts', 'guard'],
  integrations: [...CLIENT, 'guard', 'cli/run'],
  http: CLIENT,
  'integrations/redlock': [...CLIENT, 'engine/redis'],
  'integrations/kubernetes': [...CLIENT, 'engine'],
  testing: [...ENGINE, 'engine/local', 'testing/guard'],
  'testing/guard': [...CLIENT, 'engine', 'guard', 'testing'],

  storage: COMMON,
  'kv/model': ['base', 'model'],
  'kv/contract.ts': ['base', 'model', 'kv/model'],
  'kv/mvcc': ['base', 'model', 'kv/model', 'kv/contract.ts', 'storage'],
  kv: [...KV, 'kv/mvcc', 'storage', 'wire', 'wire/net'],
  wire: ['base', 'model', 'kv/model'],
  'wire/net': [...COMMON, 'wire'],
  server: [...KV, 'client', 'engine/etcd', 'http', 'wire', 'wire/net'],

  // Also used by jobs of schedules.
  'cli/run': CLIENT,
  cli: ['*'],
  // Beside `src/`.
  lab: ['base'],
};

/** Modules of which only types may be imported. A guard takes a client as an option, but must not load it. */
const TYPES_ONLY: Readonly<Record<string, readonly string[]>> = {
  guard: ['client', 'engine/contract.ts'],
  'engine/open.ts': ['kv'],
};

/**
 * Modules without `node:` imports, packages, clocks, random numbers and timers. They also run in
 * browsers and simulators.
 */
const PURE = [
  'base',
  'model',
  'engine/contract.ts',
  'engine/local',
  'kv/model',
  'kv/contract.ts',
  'kv/mvcc',
  'wire',
  'lab',
];

interface Ban {
  readonly pattern: RegExp;
  readonly instead: string;
  /** Modules and files that are exempt, for the reason given there. */
  readonly except?: readonly string[];
}

/** Bans in pure modules. */
const PURE_BANS: readonly Ban[] = [
  { pattern: /\bsetImmediate\(|\bqueueMicrotask\(/, instead: 'a wake-up time in the answer' },
  { pattern: /\bprocess\b[.?[]|\bBuffer\b[.(]/, instead: 'an argument, or base/bytes.ts' },
  { pattern: /\bcrypto\.(getRandomValues|subtle)/, instead: 'a Random (base/random.ts)' },
];

/** Bans in all of `src/`, except in its tests. */
const SOURCE_BANS: readonly Ban[] = [
  {
    // The watchdog and the hasher of passwords read the time in their own threads, which cannot share a Clock.
    pattern: /\bDate\.now\(|\bnew Date\(\)|\bperformance\.now\(|\bprocess\.(hrtime|uptime)\b/,
    instead: 'a Clock (base/clock.ts)',
    except: [
      'base/node/system.ts',
      'client/session/watchdog.ts',
      'server/access/passwords.ts',
      'cli',
      'cli/run',
    ],
  },
  {
    pattern: /\bMath\.random\(|\brandomUUID\(/,
    instead: 'a Random (base/random.ts)',
    except: ['base/node/system.ts'],
  },
  {
    // The lookbehind permits `socket.setTimeout`, which is not a timer of ours.
    pattern: /(?:globalThis\.|(?<![.\w]))set(Timeout|Interval)\(/,
    instead: 'clock.wakeAt, or sleep of base/clock.ts',
    except: ['base/node/system.ts'],
  },
  { pattern: /\bconsole\.\w+\(/, instead: 'an error or an observer', except: ['cli'] },
  { pattern: /\bprocess\.exit\(/, instead: 'an error or a hook', except: ['cli', 'cli/run'] },
  {
    pattern: /\bAbortSignal\.any\(/,
    instead: 'linkAbort of base/abort.ts: any() leaks on Node 20',
  },
  {
    pattern: /\bmkdir(Sync)?\([^;]*recursive: true/,
    instead: 'makeDirectory of base/node/directories.ts: Node.js may loop forever',
  },
  {
    pattern: /\basync_hooks\b|\bAsyncLocalStorage\b/,
    instead: 'an argument: pools and queues pass the async context on to other tasks',
  },
  { pattern: /\bexport default\b/, instead: 'a named export' },
];

/** Bans in all files, tests included. */
const BANS: readonly Ban[] = [
  {
    pattern: /\b(Async)?DisposableStack\b|\bSuppressedError\b/,
    instead: 'try/finally: undefined on Node 20',
  },
  { pattern: /\bPromise\.withResolvers\b/, instead: 'deferred of base/deferred.ts' },
  { pattern: /\bArray\.fromAsync\b/, instead: 'for await: missing on Node 20' },
  { pattern: /\bPromise\.try\b|\bObject\.groupBy\b|\bMap\.groupBy\b/, instead: 'a loop' },
  {
    pattern: /\.export\(\{ format: 'jwk' \}\)/,
    instead: 'base/node/ed25519.ts: the process may hang on Node 20',
  },
  { pattern: /\b(test|it|describe|bench)\.only\b/, instead: 'a filter on the command line' },
];

/** Unfinished work is not recorded in the sources. Comments are searched, too. */
const NOTES = /\b(TODO|FIXME|XXX|HACK)\b/;

/** About fifteen files are as many as a reader can survey. */
const FOLDER_FILES_MAX = 17;

/**
 * These files hold a part of a larger class and call it back, so they import its type. An interface in between would
 * only repeat its members.
 */
const PART_OF: Readonly<Record<string, string>> = {
  'src/storage/table/savepoint.ts': './ordered-table.ts',
  'src/client/session/claim.ts': './session.ts',
  'src/client/report/instrumentation.ts': '../grant.ts',
  'src/wire/http2/receiver.ts': './connection.ts',
  'src/wire/http2/stream.ts': './connection.ts',
  'src/wire/net/server/send-in-parts.ts': './grpc-server-call.ts',
  'src/engine/etcd/session/batch.ts': './session.ts',
  'src/engine/etcd/session/ended-claims.ts': './session.ts',
  'src/engine/etcd/session/join.ts': './session.ts',
  'src/engine/etcd/session/operations.ts': './session.ts',
  'src/engine/etcd/session/sequence.ts': './session.ts',
  'src/engine/etcd/session/turn.ts': './session.ts',
};

/** This file contains the banned patterns. */
const SELF = 'test/architecture.test.ts';

function moduleOf(path: string): string | undefined {
  const inside = path.replace(/^src\//, '');
  return Object.keys(MODULES)
    .filter((module) => inside === module || inside.startsWith(`${module}/`))
    .sort((a, b) => b.length - a.length)[0];
}

/** The sources of the package and of the laboratory, without tests. */
function shipped(tree: SourceTree): SourceFile[] {
  return [...tree.values()].filter(({ path }) => /^(src|lab)\//.test(path) && !isTest(path));
}

function importFaults(tree: SourceTree): string[] {
  const faults: string[] = [];
  for (const file of shipped(tree)) {
    const module = moduleOf(file.path);
    if (module === undefined) {
      faults.push(`${file.path}: belongs to no module; add it to MODULES in ${SELF}`);
      continue;
    }
    const withoutTypes = file.code.replace(/^import type [^;]*;/gm, '');
    for (const target of file.imports.filter((name) => name.startsWith('.'))) {
      const types = withoutTypes.includes(`'${target}'`) ? [] : (TYPES_ONLY[module] ?? []);
      const allowed = [...MODULES[module]!, ...types];
      const path = resolveFrom(file.path, target);
      const to = moduleOf(path);
      if (!tree.has(path)) faults.push(`${file.path}: imports ${path}, which does not exist`);
      else if (isTest(path)) faults.push(`${file.path}: imports the test ${path}`);
      else if (to === undefined) faults.push(`${file.path}: imports ${path} from outside src`);
      else if (to !== module && !allowed.includes(to) && !allowed.includes('*')) {
        faults.push(`${file.path}: ${module} may not import ${to} (${path})`);
      }
    }
  }
  return faults;
}

function packageFaults(tree: SourceTree, declared: readonly string[]): string[] {
  const faults: string[] = [];
  for (const file of shipped(tree)) {
    const pure = PURE.includes(moduleOf(file.path) ?? '');
    for (const name of file.imports.filter((target) => !target.startsWith('.'))) {
      if (pure) faults.push(`${file.path}: a pure module may not import ${name}`);
      else if (!name.startsWith('node:') && !declared.some((d) => `${name}/`.startsWith(`${d}/`))) {
        faults.push(`${file.path}: ${name} is not in the dependencies; use a structural type`);
      }
    }
  }
  return faults;
}

function banFaults(tree: SourceTree): string[] {
  const faults: string[] = [];
  const apply = (file: SourceFile, bans: readonly Ban[], module = ''): void => {
    for (const { pattern, instead, except } of bans) {
      if (except?.includes(module) || except?.includes(file.path.slice('src/'.length))) continue;
      const found = pattern.exec(file.code);
      if (found) faults.push(`${at(file, found.index)}: ${found[0]}: use ${instead}`);
    }
  };
  for (const file of shipped(tree)) {
    const module = moduleOf(file.path) ?? '';
    apply(file, SOURCE_BANS, module);
    if (PURE.includes(module)) apply(file, PURE_BANS, module);
  }
  for (const file of tree.values()) {
    if (file.path === SELF) continue;
    apply(file, BANS);
    const note = NOTES.exec(file.text);
    if (note) faults.push(`${at(file, note.index)}: ${note[0]}: do it now, or record it elsewhere`);
  }
  return faults;
}

function at(file: SourceFile, index: number): string {
  return `${file.path}:${file.text.slice(0, index).split('\n').length}`;
}

function crowdedFolders(tree: SourceTree): string[] {
  const folders = shipped(tree).map(({ path }) => posix.dirname(path));
  return [...new Set(folders)].filter(
    (folder) => folders.filter((other) => other === folder).length > FOLDER_FILES_MAX,
  );
}

/** Returns the import cycles of the tree, each as a chain of files. Imports of types count. */
function importCycles(tree: SourceTree): string[] {
  const cycles: string[] = [];
  const finished = new Set<string>();
  const visit = (path: string, chain: readonly string[]): void => {
    if (chain.includes(path)) cycles.push([...chain.slice(chain.indexOf(path)), path].join(' → '));
    if (chain.includes(path) || finished.has(path)) return;
    for (const target of new Set(tree.get(path)?.imports)) {
      if (!target.startsWith('.') || target === PART_OF[path]) continue;
      visit(resolveFrom(path, target), [...chain, path]);
    }
    finished.add(path);
  };
  for (const path of tree.keys()) visit(path, []);
  return cycles;
}

type Exports = Readonly<Record<string, Readonly<Record<string, string>> | string>>;

/**
 * Each export must name one source file and the files that the build makes of it, in this order.
 */
function exportFaults(tree: SourceTree, exports: Exports): string[] {
  const faults: string[] = [];
  for (const [name, target] of Object.entries(exports)) {
    if (name === './package.json') continue;
    const source = typeof target === 'string' ? '' : (target['holdfast/source'] ?? '');
    const built = source.replace('./src/', './dist/').replace(/\.ts$/, '');
    const wanted = {
      'holdfast/source': source,
      types: `${built}.d.ts`,
      default: `${built}.js`,
    };
    if (JSON.stringify(target) !== JSON.stringify(wanted)) {
      faults.push(`package.json: exports["${name}"] must be ${JSON.stringify(wanted)}`);
    }
    const path = source.slice('./'.length);
    const file = tree.get(path);
    if (!file)
      faults.push(`package.json: exports["${name}"] points to ${path}, which does not exist`);
    else if (/\bexport\s*\*/.test(file.code)) {
      faults.push(`${path}: must list its public names one by one, without export *`);
    }
  }
  return faults;
}

const tree = readTree();
const manifest = JSON.parse(readFileSync('package.json', 'utf8')) as {
  version: string;
  exports: Exports;
  dependencies?: Readonly<Record<string, string>>;
  peerDependencies?: Readonly<Record<string, string>>;
};

describe('the architecture', () => {
  test('every import is allowed by the table of modules', () => {
    expect(importFaults(tree)).toEqual([]);
  });

  test('pure modules import no packages, other modules only declared ones', () => {
    const { dependencies = {}, peerDependencies = {} } = manifest;
    const bundled = ['croner'];
    const declared = [...Object.keys(dependencies), ...Object.keys(peerDependencies), ...bundled];
    expect(packageFaults(tree, declared)).toEqual([]);
  });

  test('no banned construct is used', () => {
    expect(banFaults(tree)).toEqual([]);
  });

  test('folders have few files', () => {
    expect(crowdedFolders(tree)).toEqual([]);
  });

  test('no files import each other, except a class and its parts', () => {
    expect(importCycles(tree)).toEqual([]);
  });

  test('the exports of the package point to sources that list their public names', () => {
    expect(exportFaults(tree, manifest.exports)).toEqual([]);
  });

  test('every dependency is a range, so that users get its fixes', () => {
    const { dependencies = {} } = manifest;
    expect(Object.values(dependencies).filter((version) => !/^\^\d/.test(version))).toEqual([]);
  });

  test('a version stated in the sources is that of the package', () => {
    const stated = shipped(tree).flatMap((file) =>
      [...file.code.matchAll(/\bVERSION\b[^=\n]*= '(\d+\.\d+\.\d+[^']*)'/g)].map(
        (found) => found[1],
      ),
    );
    expect([...new Set(stated)].filter((version) => version !== manifest.version)).toEqual([]);
  });

  test('the lock file contains no download URLs', () => {
    expect(readFileSync('package-lock.json', 'utf8')).not.toMatch(/"resolved": "http/);
  });

  test('the lock file names every optional package (node scripts/complete-lock.mjs)', () => {
    const lock = JSON.parse(readFileSync('package-lock.json', 'utf8')) as object;
    expect(missingOptional(lock)).toEqual([]);
  });
});

describe('control: planted faults are reported', () => {
  const importsIn = (path: string, text: string, ...others: string[]): string[] =>
    importFaults(
      plantedTree({ ...Object.fromEntries(others.map((name) => [name, ''])), [path]: text }),
    );

  test.each([
    [
      'an upward import',
      'src/model/a.ts',
      "import { x } from '../kv/mvcc/b.ts';",
      'src/kv/mvcc/b.ts',
    ],
    ['a type import', 'src/base/a.ts', "import type { X } from '../model/b.ts';", 'src/model/b.ts'],
    ['a re-export', 'src/base/a.ts', "export { x } from '../model/b.ts';", 'src/model/b.ts'],
    [
      'a side-effect import',
      'src/guard/a.ts',
      "import '../client/recipes/b.ts';",
      'src/client/recipes/b.ts',
    ],
    ['a dynamic import', 'src/wire/a.ts', "await import('./net/b.ts');", 'src/wire/net/b.ts'],
    [
      'an import over several lines',
      'src/model/a.ts',
      "import {\n  type X,\n  y,\n} from '../kv/mvcc/b.ts';",
      'src/kv/mvcc/b.ts',
    ],
    [
      'an engine that imports another',
      'src/engine/postgres/a.ts',
      "import { x } from '../etcd/b.ts';",
      'src/engine/etcd/b.ts',
    ],
    [
      'a recipe that names an engine',
      'src/client/recipes/a.ts',
      "import { x } from '../../engine/etcd/b.ts';",
      'src/engine/etcd/b.ts',
    ],
    [
      'a pure module that uses the real clock',
      'src/kv/mvcc/a.ts',
      "import { systemClock } from '../../base/node/system.ts';",
      'src/base/node/system.ts',
    ],
    [
      'a module that uses the testing kit',
      'src/client/recipes/a.ts',
      "import { x } from '../../testing/b.ts';",
      'src/testing/b.ts',
    ],
    ['a module that is not in the table', 'src/attic/a.ts', '', 'src/base/b.ts'],
    [
      'a laboratory that imports a recipe',
      'lab/a.ts',
      "import '../src/client/recipes/b.ts';",
      'src/client/recipes/b.ts',
    ],
    [
      'an import of a missing file',
      'src/base/a.ts',
      "import { x } from './gone.ts';",
      'src/base/b.ts',
    ],
  ])('%s', (_, path, text, other) => {
    expect(importsIn(path, text, other)).toHaveLength(1);
  });

  test('an allowed import and an import in a comment are accepted', () => {
    const text = "// import { x } from '../kv/mvcc/b.ts';\nimport { y } from '../base/c.ts';";
    expect(importsIn('src/model/a.ts', text, 'src/kv/mvcc/b.ts', 'src/base/c.ts')).toEqual([]);
  });

  test.each([
    ['src/kv/mvcc/a.ts', 'const now = Date.now();'],
    ['src/client/recipes/a.ts', 'setTimeout(f, 1);'],
    ['lab/world/a.ts', 'const now = performance.now();'],
    ['src/guard/a.ts', 'const x = Math.random();'],
    ['src/base/a.ts', 'queueMicrotask(f);'],
    ['src/kv/mvcc/a.ts', 'if (process.env.X) f();'],
    ['src/client/recipes/a.ts', 'console.log(1);'],
    ['src/client/recipes/a.ts', 'export default 1;'],
    ['src/client/recipes/a.ts', "import { AsyncResource } from 'node:async_hooks';"],
    ['src/client/recipes/a.ts', 'AbortSignal.any([a, b]);'],
    ['src/base/a.test.ts', 'const { promise } = Promise.withResolvers();'],
    ['test/a.ts', 'using stack = new DisposableStack();'],
    ['test/experiments/a.ts', 'await Array.fromAsync(x);'],
    ['test/a.test.ts', "key.export({ format: 'jwk' });"],
    ['test/a.test.ts', "test.only('x', () => {});"],
    ['src/base/a.ts', '// TODO: later'],
  ])('%s: %s', (path, text) => {
    expect(banFaults(plantedTree({ [path]: text }))).toHaveLength(1);
  });

  test('comments and exempt files may contain banned constructs', () => {
    const planted = plantedTree({
      'src/base/a.ts':
        '/** Like Math.random(), but seeded. */\nconst url = "http://x"; // Date.now()',
      'src/base/node/system.ts': 'const wall = Date.now();',
    });
    expect(banFaults(planted)).toEqual([]);
  });

  test('a pure module with a node: import, and an undeclared package', () => {
    const planted = plantedTree({
      'src/model/a.ts': "import { join } from 'node:path';",
      'src/storage/file/a.ts': "import { x } from 'declared';\nimport pg from 'pg';",
    });
    expect(packageFaults(planted, ['declared'])).toHaveLength(2);
  });

  test('an optional package that the lock file lacks', () => {
    const optionalDependencies = { 'x-linux-x64': '1.0.0', 'x-win32-x64': '1.0.0' };
    const packages = { 'node_modules/x': { optionalDependencies }, 'node_modules/x-linux-x64': {} };
    expect(missingOptional({ packages }).map(({ name }) => name)).toEqual(['x-win32-x64']);
  });

  test('a folder with too many files, where tests do not count', () => {
    const folderOf = (count: number, ending: string): SourceTree =>
      plantedTree(
        Object.fromEntries(Array.from({ length: count }, (_, i) => [`src/base/${i}${ending}`, ''])),
      );
    expect(crowdedFolders(folderOf(FOLDER_FILES_MAX + 1, '.ts'))).toEqual(['src/base']);
    expect(crowdedFolders(folderOf(FOLDER_FILES_MAX + 1, '.test.ts'))).toEqual([]);
  });

  test('an import cycle that is closed by a type', () => {
    const planted = plantedTree({
      'src/base/a.ts': "import { b } from './b.ts';\nimport { c } from './c.ts';",
      'src/base/b.ts': "import { c } from './c.ts';\nimport type { A } from './a.ts';",
      'src/base/c.ts': '',
    });
    expect(importCycles(planted)).toEqual(['src/base/a.ts → src/base/b.ts → src/base/a.ts']);
  });

  test('exports that point to a missing file, to a wrong file, or use export *', () => {
    const planted = plantedTree({
      'src/index.ts': "export * from './a.ts';",
    });
    const entryPoint = (path: string): Readonly<Record<string, string>> => ({
      'holdfast/source': `./src/${path}.ts`,
      types: `./dist/${path}.d.ts`,
      default: `./dist/${path}.js`,
    });
    const exports = {
      '.': entryPoint('index'),
      './gone': entryPoint('gone/index'),
      './odd': './dist/odd.js',
    };
    expect(exportFaults(planted, exports).map((fault) => fault.split(':')[0])).toEqual([
      'src/index.ts',
      'package.json',
      'package.json',
      'package.json',
    ]);
  });
});
