/**
 * Sends small queries through a `pg` pool. This is the worst case, because an ORM's own overhead
 * would dilute ours.
 */

import pg from 'pg';
import { createHoldfast } from '../../packages/holdfast/src/database/postgres/index.ts';
import { followQueries } from '../../packages/holdfast/src/follow/index.ts';
import type { Sample } from '../follow.ts';

const [connectionString, side] = process.argv.slice(2);
const pool = new pg.Pool({ connectionString });
const holdfast =
  side === 'hooked' ? await createHoldfast(pool, { follow: followQueries() }) : undefined;
if (!holdfast) await createHoldfast(pool);

async function measure(statements = 2_000): Promise<Sample> {
  const [usage, sinceMs] = [process.cpuUsage(), performance.now()];
  for (let n = 0; n < statements; n++) await pool.query('select $1::int as n', [n]);
  const { user, system } = process.cpuUsage(usage);
  return {
    processorUs: (user + system) / statements,
    elapsedUs: ((performance.now() - sinceMs) * 1_000) / statements,
  };
}

const measureWithin = () => holdfast!.follow('bench', () => measure());
if (side === 'hooked') await measureWithin();
await measure(20_000);
process.on('message', async (where) =>
  process.send!(await (where === 'within' ? measureWithin() : measure())),
);
process.send!(`Node.js ${process.versions.node}`);
