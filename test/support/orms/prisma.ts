/** Generates the Prisma client of `schema.prisma`, once for each schema and version. */
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, readFileSync, renameSync, rmSync } from 'node:fs';
import { resolve } from 'node:path';

const SCHEMA = 'test/support/orms/schema.prisma';

/** Returns the folder of the client. */
export function generatePrisma(): string {
  const hash = createHash('sha256');
  for (const file of [SCHEMA, 'node_modules/prisma/package.json']) hash.update(readFileSync(file));
  const folder = resolve(`.cache/prisma-${hash.digest('hex').slice(0, 12)}`);
  if (existsSync(folder)) return folder;
  const own = `${folder}.${process.pid}`;
  // Without these, Prisma looks for updates, and downloads a program that only migrations need.
  const offline = { CHECKPOINT_DISABLE: '1', PRISMA_SCHEMA_ENGINE_BINARY: '/usr/bin/true' };
  const env = { ...process.env, ...offline, PRISMA_OUTPUT: own };
  execFileSync('node_modules/.bin/prisma', ['generate', '--schema', SCHEMA], {
    env,
    stdio: 'pipe',
  });
  try {
    renameSync(own, folder);
  } catch {
    // Another process was faster.
    rmSync(own, { recursive: true });
  }
  return folder;
}
