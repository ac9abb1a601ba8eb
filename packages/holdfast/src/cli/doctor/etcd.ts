/** Checks etcd's version, clock, and alarms. */
import type { EtcdHealth } from '../../model/health.ts';
import { importPeer } from '../../peer.ts';
import { checkClock } from './clock.ts';
import { type Finding, fault, ok, warning } from './finding.ts';

export async function checkEtcd(url: string): Promise<Finding[]> {
  const { readHealth } = await importPeer<{ readHealth(url: string): Promise<EtcdHealth> }>(
    '@holdfast/etcd',
    'etcd://',
  );
  const health = await readHealth(url);
  const findings = [checkVersion(health), checkClock(health.clock)];
  if (health.isCorrupt) {
    const advice =
      'Replace the damaged etcd member. If you restore the cluster from a snapshot instead, run holdfast store advance afterward.';
    findings.push(fault('store', 'etcd has detected corrupt data', advice));
  }
  if (health.isFull) {
    const advice =
      'Compact and defragment etcd, or raise its quota. Then clear the alarm with etcdctl alarm disarm.';
    findings.push(warning('store', 'etcd has run out of space', advice));
  }
  return findings;
}

function checkVersion({ version, versionWarning }: EtcdHealth): Finding {
  if (!version) return ok('version', "not checked, because etcd didn't report its version");
  const text = `etcd ${version}`;
  return versionWarning ? warning('version', text, versionWarning) : ok('version', text);
}
