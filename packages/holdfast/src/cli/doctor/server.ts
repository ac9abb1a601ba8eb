/** Checks etcd or an etcd-compatible server. */
import { loadServerStores } from '../etcd-package.ts';
import { checkClock } from './clock.ts';
import { type Finding, fault, ok, warning } from './finding.ts';

export async function checkServer(url: string): Promise<Finding[]> {
  const stores = await loadServerStores();
  const { version, isCorrupt, isAlmostFull } = await stores.readHealth(url);
  const findings = [
    ok('version', `the server speaks etcd ${version}`),
    checkClock(await stores.readClock(url)),
  ];
  if (isCorrupt) {
    const advice =
      'Stop the programs that use the store, then restore a backup with holdfast store restore.';
    findings.push(fault('store', 'the store has damaged records', advice));
  }
  if (isAlmostFull) {
    const advice = 'Delete keys that you no longer need, or raise the quota.';
    findings.push(warning('store', 'the store is almost full', advice));
  }
  return findings;
}
