/**
 * Runs the kv conformance suite on real etcd. Every case runs on a single member, and cases that
 * replication could break also run on a three-member cluster.
 */
import { afterAll, beforeAll, describe, it } from 'vitest';
import { installed } from '../../../../../test/support/servers/daemon.ts';
import {
  type Etcd,
  type EtcdCluster,
  startEtcd,
  startEtcdCluster,
} from '../../../../../test/support/servers/etcd.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { conformanceCases } from '../../../test/kv/conformance/cases.ts';
import { runCase, runConformance, skipReason } from '../../../test/kv/conformance/run.ts';
import type { ConformanceCase, OpenKvFixture } from '../../../test/kv/conformance/suite.ts';
import type { Fixture } from '../../../test/kv/conformance/test-store.ts';
import { CONFORMANCE_SKIPS } from '../../../test/kv/etcd-skips.ts';
import type { Kv } from '../contract.ts';
import { open } from './open.ts';

let cases = 0;

/** All cases share one cluster, with the data of earlier cases, as clients do in production. */
function openOn(url: () => string): OpenKvFixture {
  return async (): Promise<Fixture> => {
    let kv: Kv = await open(url());
    return {
      kv,
      prefix: utf8(`case-${++cases}/`),
      patienceMs: 10_000,
      reopen: async () => {
        await kv.close();
        kv = await open(url());
        return kv;
      },
      dispose: () => kv.close(),
    };
  };
}

function urlOf(servers: readonly { readonly url: string }[]): string {
  return `etcd://${servers.map(({ url }) => new URL(url).host).join(',')}`;
}

const GROUPS_ON_THREE: ReadonlySet<string> = new Set([
  ...['transaction', 'transaction: nested', 'lease: keys', 'lease: life'],
  ...['watch: start', 'watch: events', 'watch: end', 'abort', 'epoch number and status', 'close'],
]);

/** Excludes cases that compact: they affect the history of all others, and take long on three members. */
function onThree({ group, needs = [] }: ConformanceCase): boolean {
  return GROUPS_ON_THREE.has(group) && !needs.includes('compaction');
}

describe.skipIf(!installed('etcd'))('with a real etcd', () => {
  let single: Etcd;
  let cluster: EtcdCluster;

  beforeAll(async () => {
    [single, cluster] = await Promise.all([startEtcd(), startEtcdCluster()]);
  });

  afterAll(async () => {
    await Promise.all([single?.stop(), cluster?.stop()]);
  });

  const onCluster = openOn(() => urlOf(cluster.members));
  runConformance(
    { describe, it },
    { name: 'etcd', open: openOn(() => urlOf([single])), skip: CONFORMANCE_SKIPS },
  );
  describe('etcd, three members, keeps the kv contract', () => {
    for (const one of conformanceCases()) {
      const left = skipReason(one, CONFORMANCE_SKIPS) !== undefined || !onThree(one);
      if (!left) it(`${one.group}: ${one.name}`, () => runCase(one, onCluster));
    }
  });
});
