/**
 * One tenant floods a server with valid requests. Under each flood no request of another tenant may fail, its lease may
 * not end, and the server's memory must stay within its bound. With `--engine etcd` the server is in front of an etcd.
 *
 * Control: the same server on its embedded store, without the limit on the data of a tenant.
 */
import { join } from 'node:path';
import type { Context, Experiment } from '../scripts/experiment.ts';
import { startEtcd } from '../test/servers/etcd.ts';
import { attack, CLIENT_MEMORY_BYTES, MIB } from './attacks/measure.ts';

const SERVER = { clientMemoryBytesMax: CLIENT_MEMORY_BYTES, quotaBytes: 128 * MIB };

export const experiment: Experiment = {
  about: 'a tenant that floods the server ends no request and no lease of another',
  needs: { prlimit: 'util-linux', etcd: 'etcd-server' },
  async run(context) {
    const limited = await attack(context, {
      attacker: 'tenant',
      server: { ...SERVER, store: await openStore(context), tenantLimits: { bytes: 64 * MIB } },
    });
    context.log('\ncontrol, without a limit for tenants:');
    const control = await attack(context, {
      attacker: 'tenant',
      server: { ...SERVER, store: join(context.scratch, 'unlimited') },
      control: 'filling the store',
    });
    const broke = control.failures > 0;
    return {
      ok: limited.hasHeld && broke,
      results: limited.results,
      control: { broke, ...control.results },
    };
  },
};

async function openStore(context: Context): Promise<string> {
  if (context.options.engine !== 'etcd') return join(context.scratch, 'limited');
  const etcd = await startEtcd();
  context.cleanup(() => etcd.stop());
  return etcd.url.replace('http:', 'etcd:');
}
