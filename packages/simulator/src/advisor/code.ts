/** The code samples that the advisor recommends. The user supplies `work`, `pool`, and `redis`. */
import type { Situation } from './situation.ts';

export const TRANSACTION_CODE = `const tx = await pool.connect();
try {
  await tx.query('BEGIN');
  await tx.query('SELECT FROM orders WHERE id = $1 FOR UPDATE', [42]);
  await work(tx);
  await tx.query('COMMIT');
} catch (error) {
  await tx.query('ROLLBACK');
  throw error;
} finally {
  tx.release();
}`;

export const GUARD_CODE = `let mark = 0; // store it in one atomic step with each write
function admit(token: number): boolean {
  if (token < mark) return false;
  mark = token;
  return true;
}`;

const URLS = {
  postgres: 'postgres://db/app',
  redis: 'redis://cache',
  etcd: 'etcd://a:2379,b:2379,c:2379',
};

export type Backend = keyof typeof URLS;

const GUARDS = {
  service: {
    open: 'guardedService',
    module: 'http',
    target: "'https://orders.example'",
    handle: 'fetch',
  },
  postgres: { open: 'createHoldfast', module: 'postgres', target: 'pool', handle: 'tx' },
  redis: { open: 'guardRedis', module: 'redis', target: 'redis', handle: 'keys' },
};

interface Terms {
  readonly backend: Backend;
  readonly ttlS: number;
  /** The `lockDelay` in seconds, or 0 if a guard protects the resource. */
  readonly lockDelayS: number;
}

export function writeCode(
  { resource, liars }: Situation,
  { backend, ttlS, lockDelayS }: Terms,
): string {
  const imports = [['connect', 'holdfast']];
  const lines = [`const locks = await connect('${URLS[backend]}', { ttl: '${ttlS}s' });`];
  if (liars > 0) {
    imports.push(['openWitnesses', '@holdfast/byzantine']);
    lines.push("const witnesses = await openWitnesses('witnesses.policy', { key: 'holder.key' });");
  }
  if (lockDelayS > 0) {
    imports.push(['setTimeout as sleep', 'node:timers/promises']);
    lines.push(`await locks.withLock('orders/42', async ({ signal }) => {
  try {
    await work(signal);
  } catch (error) {
    await sleep(${lockDelayS}_000); // a write that has timed out may still arrive
    throw error;
  }
}, { lockDelay: '${lockDelayS}s' });`);
  } else {
    const { open, module, target, handle } =
      GUARDS[liars > 0 || resource === 'rows' ? 'service' : resource];
    imports.push([open, `holdfast/${open === 'createHoldfast' ? '' : 'guard/'}${module}`]);
    lines.push(
      `const orders = await ${open}(${target}, { locks${liars > 0 ? ', witnesses' : ''} });`,
      `await orders.withLock('orders/42', (${handle}) => work(${handle}));`,
    );
  }
  return [
    ...imports.map(([name, path]) => `import { ${name} } from '${path}';`),
    '',
    ...lines,
  ].join('\n');
}
