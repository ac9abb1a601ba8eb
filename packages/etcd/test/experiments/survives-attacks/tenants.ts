/**
 * One tenant floods the server with valid requests. During each flood, another tenant's requests
 * must succeed and its lease must stay alive, and the server must stay within its memory limit.
 * Runs both on the embedded store and in front of etcd.
 *
 * Control: the same server on its embedded store, without the per-tenant data limit.
 */
import { join } from 'node:path';
import type { Experiment, Results } from '../../../../../scripts/experiment.ts';
import { startEtcd } from '../../../../../test/support/servers/etcd.ts';
import { attack, CLIENT_MEMORY_BYTES, MIB } from './attacks/measure.ts';

const SERVER = { clientMemoryBytesMax: CLIENT_MEMORY_BYTES, quotaBytes: 128 * MIB };

export const experiment: Experiment = {
  about:
    "a tenant that floods the server can't make another tenant's requests fail or leases expire",
  needs: { prlimit: 'util-linux', etcd: 'etcd-server' },
  async run(context) {
    const etcd = await startEtcd();
    context.cleanup(() => etcd.stop());
    const stores = {
      embedded: join(context.scratch, 'limited'),
      etcd: etcd.url.replace('http:', 'etcd:'),
    };
    const results: Record<string, Results[string]> = {};
    let hasHeld = true;
    for (const [name, store] of Object.entries(stores)) {
      context.log(`\n${name}:`);
      const server = { ...SERVER, store, tenantLimits: { bytes: 64 * MIB } };
      const outcome = await attack(context, { attacker: 'tenant', server });
      hasHeld &&= outcome.hasHeld;
      for (const [what, value] of Object.entries(outcome.results))
        results[`${name}: ${what}`] = value;
    }
    context.log('\ncontrol, without a limit for tenants:');
    const control = await attack(context, {
      attacker: 'tenant',
      server: { ...SERVER, store: join(context.scratch, 'unlimited') },
      control: 'filling the store',
    });
    const broke = control.failures > 0;
    return {
      ok: hasHeld && broke,
      results,
      control: { broke, ...control.results },
    };
  },
};
