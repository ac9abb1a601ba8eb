/**
 * Runs `prove orms` with Prisma 6, MikroORM 6, and TypeORM 0.3. These can't be installed alongside
 * our pinned major versions, so they get a copy of the source under `.cache`, where Node.js can
 * still resolve every other package.
 */
import { execFile } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import type { Context, Report } from '../../../../scripts/experiment.ts';
import { LIBRARY } from '../../../../scripts/workspaces.mjs';

const [PRISMA, MIKRO_ORM, TYPEORM] = ['6.19.3', '6.6.17', '0.3.31'];
const PACKAGES = [
  ...['prisma', '@prisma/client', '@prisma/adapter-pg', '@prisma/adapter-mariadb'].map(
    (name) => `${name}@${PRISMA}`,
  ),
  ...['core', 'postgresql', 'mysql'].map((name) => `@mikro-orm/${name}@${MIKRO_ORM}`),
  `typeorm@${TYPEORM}`,
  // This library patches whichever TypeORM is installed next to it, so the copy needs its own.
  'typeorm-transactional@0.5.0',
  // Install our version of commander, or the CLI would load the older one that Knex depends on.
  `commander@${LIBRARY.manifest.dependencies!.commander}`,
];
const STEP_MS_MAX = 600_000;

export async function proveOtherMajors({ log, long }: Context): Promise<Report> {
  // Keep dots out of the folder's name, because MikroORM 6 would mistake the folder for a file and
  // look for packages in its parent.
  const cwd = resolve(
    '.cache',
    ['orms', PRISMA, MIKRO_ORM, TYPEORM].join('-').replaceAll('.', '_'),
  );
  const run = (program: string, args: string[]) =>
    promisify(execFile)(program, args, { cwd, timeout: STEP_MS_MAX });
  if (!existsSync(join(cwd, '.cache'))) {
    mkdirSync(cwd, { recursive: true });
    writeFileSync(join(cwd, 'package.json'), '{ "type": "module" }');
    await run('npm', [
      'install',
      '--ignore-scripts',
      '--no-audit',
      '--prefer-offline',
      ...PACKAGES,
    ]);
    mkdirSync(join(cwd, '.cache'));
    symlinkSync(resolve('.cache/conda-forge'), join(cwd, '.cache/conda-forge'));
    mkdirSync('.cache/runtimes', { recursive: true });
    symlinkSync(resolve('.cache/runtimes'), join(cwd, '.cache/runtimes'));
    for (const tool of ['tsc', 'vitest'])
      symlinkSync(resolve('node_modules/.bin', tool), join(cwd, 'node_modules/.bin', tool));
  }
  for (const path of [
    'packages',
    'scripts',
    'test',
    'bench',
    'examples',
    'tsconfig.json',
    'vitest.config.ts',
  ]) {
    rmSync(join(cwd, path), { recursive: true, force: true });
    cpSync(path, join(cwd, path), { recursive: true });
  }
  const args = [
    'scripts/runner.ts',
    'prove',
    'orms',
    '--clients',
    'Prisma,MikroORM,TypeORM',
    '--json',
    // Skip the driver tests for Prisma 6. Some of them disconnect while a transaction is waiting
    // for a connection, which makes it hang even without a guard.
    ...(long ? ['--long', '--tests', 'MikroORM,TypeORM'] : []),
  ];
  // The copy needs its own loader, because ours would resolve `#support` to this repository and its
  // ORM versions.
  const flags = ['--conditions=holdfast/source', '--import', './scripts/typescript.mjs'];
  const { stdout, stderr } = await run(process.execPath, [...flags, ...args]).catch(
    (error) => error,
  );
  const line = String(stdout).match(/^\{"name".*/m)?.[0];
  const report: Report = line ? JSON.parse(line) : { ok: false, results: {}, control: {} };
  if (!report.ok)
    log(`${stdout}${stderr}\nthe run with other majors has ${line ? 'failed' : 'given no report'}`);
  return report;
}
