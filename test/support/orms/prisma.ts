/** Generates a Prisma client from `schema.prisma`, once per schema and version. */
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { resolve } from 'node:path';

const SCHEMA = 'test/support/orms/schema.prisma';

/** Returns the folder that contains the generated client. */
export function generatePrisma(provider: 'postgresql' | 'mysql' = 'postgresql'): string {
  const { version } = JSON.parse(readFileSync('node_modules/prisma/package.json', 'utf8'));
  // Version 6 requires a URL, and version 7 forbids it.
  const url = version.startsWith('6.') ? '\n  url = env("DATABASE_URL")' : '';
  const schema = readFileSync(SCHEMA, 'utf8').replace('"postgresql"', `"${provider}"${url}`);
  const hash = createHash('sha256').update(schema + version);
  const folder = resolve(`.cache/prisma-${hash.digest('hex').slice(0, 12)}`);
  if (existsSync(folder)) return folder;
  const own = `${folder}.${process.pid}`;
  // Without these variables, Prisma checks for updates and downloads binaries that aren't needed
  // with a driver adapter.
  const offline = {
    CHECKPOINT_DISABLE: '1',
    PRISMA_SCHEMA_ENGINE_BINARY: '/usr/bin/true',
    PRISMA_QUERY_ENGINE_LIBRARY: '/usr/bin/true',
  };
  const env = { ...process.env, ...offline, PRISMA_OUTPUT: own };
  mkdirSync('.cache', { recursive: true });
  writeFileSync(`${own}.prisma`, schema);
  execFileSync('node_modules/.bin/prisma', ['generate', '--schema', `${own}.prisma`], {
    env,
    stdio: 'pipe',
  });
  rmSync(`${own}.prisma`);
  try {
    renameSync(own, folder);
  } catch {
    // Another process generated the same client first, so use its copy.
    rmSync(own, { recursive: true });
  }
  return folder;
}
