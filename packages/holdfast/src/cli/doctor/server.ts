/** Checks a server of the etcd protocol. */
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
    const advice = 'stop the programs that use it, and restore a backup: holdfast store restore';
    findings.push(fault('store', 'records of the store are damaged', advice));
  }
  if (isAlmostFull) {
    const advice = 'delete keys that are no longer needed, or raise the quota';
    findings.push(warning('store', 'the store is almost full', advice));
  }
  return findings;
}
