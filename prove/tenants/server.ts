/**
 * The server that both tenants share. It is a separate process, as in production, so that garbage
 * collection in the clients does not delay it.
 */
import { openFileEngine } from '../../src/engine/file/engine.ts';
import { serve } from '../../src/server/serve.ts';
import type { TenantLimits } from '../../src/server/tenants/quotas.ts';

const [directory = '', limits = '{}'] = process.argv.slice(2);
const BUSY_POLL_MS = 0.3;

const engine = await openFileEngine(directory);
const server = await serve({
  engine,
  listen: { port: 0 },
  tenantLimits: JSON.parse(limits) as TenantLimits,
  busyPollMs: BUSY_POLL_MS,
});
process.on('disconnect', () => process.exit());
process.send?.(server.port);
