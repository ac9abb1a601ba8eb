/**
 * Runs the primitive suite on real etcd. Every case runs on a single member, and the core cases
 * also run on a three-member cluster.
 */
import { afterAll, beforeAll, describe, it } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { startEtcd, startEtcdCluster } from '#support/servers/etcd.ts';
import { primitiveCases } from '../../../../test/suites/primitives/cases.ts';
import { advanceRealTime } from '../../../../test/suites/primitives/real-time.ts';
import { runPrimitiveCase } from '../../../../test/suites/primitives/run.ts';
import type { OpenFixture, PrimitiveCase } from '../../../../test/suites/primitives/world.ts';
import { systemClock } from '../../../holdfast/src/base/node/system.ts';
import { open } from './open.ts';

/** The shortest TTL that etcd grants is two seconds. */
const TTL_MS = 3_000;
let fixtures = 0;

interface Served {
  readonly urls: readonly string[];
  stop(): Promise<void>;
}

const alone: OpenFixture = async () => {
  const server = await startEtcd();
  const fixture = await fixtureOn(() => ({ urls: [server.url], stop: () => server.stop() }))();
  const dispose = async (): Promise<void> => {
    await fixture.dispose();
    await server.stop();
  };
  return { ...fixture, dispose };
};

function fixtureOn(served: () => Served): OpenFixture {
  return async () => {
    const backend = await open(
      `etcd://${served()
        .urls.map((url) => new URL(url).host)
        .join(',')}`,
    );
    return {
      backend,
      clock: systemClock,
      namespace: `case-${++fixtures}/`,
      ttlMs: TTL_MS,
      advance: advanceRealTime,
      dispose: () => backend.close(),
    };
  };
}

/** The cases that also run on three members. */
const CORE: ReadonlySet<string> = new Set(['lock', 'session', 'election']);
/**
 * Groups that need a dedicated server, because they assume its epoch number has never been raised.
 */
const ALONE: ReadonlySet<string> = new Set(['a restored backend']);

describe.skipIf(!installed('etcd'))('on a real etcd', () => {
  let single: Served;
  let cluster: Served;

  beforeAll(async () => {
    const [one, three] = await Promise.all([startEtcd(), startEtcdCluster()]);
    single = { urls: [one.url], stop: () => one.stop() };
    cluster = three;
  });

  afterAll(async () => {
    await Promise.all([single?.stop(), cluster?.stop()]);
  });

  const cases = primitiveCases();
  register('etcd', cases, (one) => (ALONE.has(one.group) ? alone : fixtureOn(() => single)));
  const core = cases.filter(({ group }) => CORE.has(group));
  register('etcd, three members', core, () => fixtureOn(() => cluster));
});

function register(
  name: string,
  cases: readonly PrimitiveCase[],
  open: (one: PrimitiveCase) => OpenFixture,
): void {
  // The cases wait for leases in real time, so they run concurrently.
  describe.concurrent(`primitives on ${name}`, () => {
    for (const one of cases) {
      it(`${one.group}: ${one.name}`, () => runPrimitiveCase(one, open(one)));
    }
  });
}
