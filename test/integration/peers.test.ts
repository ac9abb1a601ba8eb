/**
 * Checks that an optional peer dependency never breaks an install, and that its version is checked
 * when it's used.
 */
import { spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { buildSync } from 'esbuild';
import { expect, test } from 'vitest';
import { CLIENTS_PAGE } from '#support/client-versions.ts';
import { temporaryDirectory } from '#support/directory.ts';
import { LIBRARY, OPTIONAL } from '../../scripts/workspaces.mjs';

const PEERS = Object.keys(LIBRARY.manifest.peerDependencies).filter(
  (name) => !OPTIONAL.some(({ manifest }) => manifest.name === name),
);

function writePackage(project: string, manifest: { name: string; version: string }): void {
  const folder = join(project, 'node_modules', manifest.name);
  mkdirSync(folder, { recursive: true });
  writeFileSync(join(folder, 'package.json'), JSON.stringify(manifest));
  writeFileSync(join(folder, 'index.js'), '');
}

/**
 * Evaluates expressions in a project whose peer dependencies are empty packages of the given
 * version. Returns each expression's error, or `ok`.
 */
function runBeside(version: string, calls: readonly string[], format: 'cjs' | 'esm'): string[] {
  const project = temporaryDirectory();
  for (const name of PEERS) writePackage(project, { name, version });
  const outfile = join(project, format === 'esm' ? 'program.mjs' : 'program.cjs');
  const contents = `Promise.allSettled([${calls.map((call) => `(async () => ${call})()`)}]).then((all) => {
    for (const { reason } of all) console.log(reason ? reason.code + ' ' + reason.message : 'ok');
  })`;
  const stdin = { contents, resolveDir: resolve(LIBRARY.folder, 'src') };
  buildSync({
    stdin,
    outfile,
    format,
    bundle: true,
    platform: 'node',
    external: PEERS,
    logLevel: 'error',
  });
  return spawnSync(process.execPath, [outfile], { encoding: 'utf8', timeout: 30_000 })
    .stdout.trim()
    .split('\n');
}

test.for(['0.0.1', '99.0.0-beta.1'])(
  'npm installs our packages alongside peer dependencies at version %s',
  (version) => {
    const project = temporaryDirectory();
    const manifests = [
      { ...LIBRARY.manifest, dependencies: {} },
      ...OPTIONAL.map(({ manifest }) => ({ ...manifest, dependencies: {}, version })),
      ...PEERS.map((name) => ({ name, version })),
    ];
    for (const manifest of manifests) writePackage(project, manifest);
    const dependencies = Object.fromEntries(manifests.map((each) => [each.name, each.version]));
    writeFileSync(join(project, 'package.json'), JSON.stringify({ dependencies }));
    const { status, stderr } = spawnSync('npm', ['ls', '--all', '--prefix', project], {
      encoding: 'utf8',
      timeout: 30_000,
    });
    expect(status, stderr).toBe(0);
  },
);

test('a call whose peer dependency is too old says what to install', () => {
  const uses = [
    ['pg', 'index', `connect('postgres://')`],
    ['pg', 'index', 'connect({ totalCount: 0 })'],
    ['ioredis', 'index', `connect('redis://')`],
    ['redis', 'index', `connect('redis://')`],
    ['ioredis', 'index', 'connect({ isCluster: false, duplicate() {} })'],
    ['mongodb', 'database/mongodb/index', 'createHoldfast({})'],
    [
      'better-sqlite3',
      'database/sqlite/index',
      'createHoldfast(() => ({ prepare() {}, inTransaction: false }))',
    ],
    ['prom-client', 'integrations/metrics', 'holdfastMetrics()'],
    ['@nestjs/common', 'integrations/nestjs', 'HoldfastModule.forRootAsync({})'],
    ['@opentelemetry/api', 'integrations/opentelemetry', 'openTelemetry()'],
  ];
  const calls = uses.map(([, file, call]) => `(await import('./${file}.ts')).${call}`);
  expect(runBeside('0.0.1', calls, 'cjs')).toEqual(
    uses.map(([name]) =>
      expect.stringMatching(`^unsupported .*found 0.0.1. To upgrade, run: npm install "${name}@`),
    ),
  );
});

const check = (name: string) => `(await import('./peer.ts')).checkPeer('${name}')`;

test.for([
  ['8.9.0', false],
  ['8.11.0', true],
  ['10.0.0-beta.1', true],
] as const)('pg %s is accepted: %s', ([version, isAccepted]) => {
  expect(runBeside(version, [check('pg')], 'esm')[0]).toMatch(isAccepted ? /^ok$/ : /^unsupported/);
});

test('the reference lists the minimum version of each peer dependency', () => {
  const listed = runBeside('0.0.1', PEERS.map(check), 'esm').map((text) =>
    text.replace(/.*"(.+)@\^(.+)"$/, '- `$1` $2'),
  );
  expect(readFileSync(CLIENTS_PAGE, 'utf8').match(/^- `.*/gm)).toEqual(listed);
});
