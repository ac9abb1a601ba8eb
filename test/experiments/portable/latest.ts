/**
 * Installs the latest version of each database client in a copy of the repository, and runs
 * `prove orms` and the Redis client tests there. The control simulates a breaking release by
 * renaming a method throughout the installed Knex.
 */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  chmodSync,
  cpSync,
  existsSync,
  mkdirSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join, resolve } from 'node:path';
import { CLIENTS_PAGE, findPins, readTestedClients } from '#support/client-versions.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { listFiles } from '../../../scripts/markdown.ts';
import { experiment as orms } from '../no-stale-write/orms.ts';

const STEP_MS_MAX = 480_000;
const SUITES = {
  'prove orms': ['scripts/run.mjs', 'prove', 'orms', '--installed'],
  'the tests of implicit transactions': [
    'node_modules/vitest/vitest.mjs',
    'run',
    'implicit-transactions',
  ],
  'the tests of follow': ['node_modules/vitest/vitest.mjs', 'run', 'integration/follow'],
  'the tests of the Redis clients': [
    'node_modules/vitest/vitest.mjs',
    'run',
    'guard/redis/guard.test',
    'redis/drivers/clients.test',
  ],
};

export const experiment: Experiment = {
  about: 'the guards work with the newest published version of each database client',
  needs: { ...orms.needs, 'redis-server': 'redis-server' },
  run,
};

async function run(context: Context): Promise<Report> {
  const copy = copyRepository(context);
  const results = await installNewest(copy);
  let ok = true;
  for (const [name, args] of Object.entries(SUITES)) {
    const { hasPassed, output } = await copy.run('node', args);
    context.log(output);
    results[name] = hasPassed ? 'passed' : 'FAILED';
    ok &&= hasPassed;
  }
  for (const file of listFiles(join(copy.folder, 'node_modules/knex/lib')))
    writeFileSync(file, readFileSync(file, 'utf8').replace(/\bacquireConnection\b/g, 'borrow'));
  const { hasPassed, output } = await copy.run('node', [...SUITES['prove orms'], '--clients=Knex']);
  const failure = output.match(/Knex has no acquireConnection/)?.[0];
  const broke = !hasPassed && failure !== undefined;
  return { ok: ok && broke, results, control: { broke, 'with a changed Knex': failure ?? output } };
}

/**
 * Installs the latest clients, and returns their versions. If we test two major versions of a
 * client, only the newer one is replaced.
 */
async function installNewest(copy: Copy): Promise<Record<string, string>> {
  const clients = readTestedClients().map((one) => ({ ...one, ...findPins(one.name).at(-1)! }));
  const specs = clients.map(
    ({ name, alias }) => `${alias === name ? '' : `${alias}@npm:`}${name}@latest`,
  );
  // Install the `prisma` generator at the same version as `@prisma/client`, because its own latest
  // version generates a different client.
  const prisma = execFileSync('npm', ['view', '@prisma/client', 'version'], {
    timeout: STEP_MS_MAX,
  });
  // Use `--force`, because optional peer ranges lag behind new releases and would block them.
  const flags = ['--save-dev', '--force', '--ignore-scripts', '--no-audit', '--loglevel=error'];
  const { hasPassed, output } = await copy.run('npm', [
    'install',
    ...flags,
    ...specs,
    `prisma@${String(prisma).trim()}`,
  ]);
  if (!hasPassed) throw new Error(`the newest clients were not installed: ${output}`);
  const versions = clients.map(({ name, alias, newest }) => {
    const manifest = join(copy.folder, 'node_modules', alias, 'package.json');
    const { version } = JSON.parse(readFileSync(manifest, 'utf8'));
    return [name, version === newest ? version : `${version} (${CLIENTS_PAGE} has ${newest})`];
  });
  return Object.fromEntries(versions);
}

interface Copy {
  readonly folder: string;
  run(program: string, args: readonly string[]): Promise<{ hasPassed: boolean; output: string }>;
}

function copyRepository({ scratch, cleanup }: Context): Copy {
  // Open up the folder's permissions, because the servers run as other users.
  chmodSync(scratch, 0o755);
  const folder = join(scratch, 'repository');
  const files = String(execFileSync('git', ['ls-files', '-coz', '--exclude-standard'])).split('\0');
  for (const file of files.filter(existsSync))
    cpSync(file, join(folder, file), { verbatimSymlinks: true });
  mkdirSync(join(folder, '.cache'));
  symlinkSync(resolve('.cache/conda-forge'), join(folder, '.cache/conda-forge'));
  return {
    folder,
    async run(program, args) {
      const child = spawn(program, args, { cwd: folder, timeout: STEP_MS_MAX });
      const ended = once(child, 'close');
      cleanup(() => child.kill() && ended);
      const chunks: Buffer[] = [];
      for (const stream of [child.stdout, child.stderr])
        stream.on('data', (one) => chunks.push(one));
      const [code] = await ended;
      return { hasPassed: code === 0, output: String(Buffer.concat(chunks)) };
    },
  };
}
