/** The backends under test, wrapped in connections that deliver each request twice. */

import { etcdBackend } from '../../../../packages/etcd/src/backend/backend.ts';
import type { Kv } from '../../../../packages/etcd/src/kv/contract.ts';
import { createFakeKv } from '../../../../packages/etcd/test/kv/fake-kv.ts';
import { faultyKv } from '../../../../packages/etcd/test/kv/faults.ts';
import { openKv } from '../../../../packages/etcd/test/kv/helpers.ts';
import type { Backend } from '../../../../packages/holdfast/src/backend/contract.ts';
import { openBackend } from '../../../../packages/holdfast/src/backend/open.ts';
import type { ManualClock } from '../../../../packages/holdfast/src/base/clock.ts';
import type { Random } from '../../../../packages/holdfast/src/base/random.ts';
import { faultyBackend } from '../../../../packages/holdfast/src/testing/faults.ts';
import {
  delay,
  dropRequest,
  dropResponse,
  pass,
  type Verdict,
} from '../../../../packages/holdfast/src/testing/verdicts.ts';
import { ignoreNumbers } from '../../../suites/overrides.ts';
import { ignoreSequence } from '../../../suites/simulation/planted-bugs.ts';
import { RoutedBackend, RoutedKv } from '../../../suites/simulation/routes.ts';
import { OwnLeaseIds } from './own-lease-ids.ts';

export const LATE_MS_MAX = 60_000;
const DELAY_MS_MAX = 20;
const GIVE_UP_MS = 1_000;
/**
 * The probability of losing a request so that only its duplicate arrives, and also of losing a
 * response.
 */
const LOSS_RATE = 0.1;
const WRITES = ['open', 'apply', 'end', 'txn', 'grantLease', 'revokeLease'];

export interface Store {
  /**
   * True for a real server, whose events arrive in real time. Simulated time then has to slow down.
   */
  readonly isRealTime: boolean;
  /** Versions of this store that each have a planted bug, keyed by the bug's description. */
  readonly controls: Readonly<Record<string, Store['open']>>;
  /**
   * Returns a reliable `backend` for checking results, and `connect`, which creates a faulty
   * connection for a client.
   */
  open(traffic: Traffic): Promise<{ readonly backend: Backend; connect(): Backend }>;
}

/** Delays, drops, and duplicates the messages in one run. */
export class Traffic {
  readonly time: { readonly clock: ManualClock; readonly random: Random };
  /** How many requests the store has received but not responded to yet. */
  pending = 0;
  lateCopies = 0;

  constructor(clock: ManualClock, random: Random) {
    this.time = { clock, random };
  }

  readonly rule = ({ method }: { readonly method: string }, random: Random): Verdict => {
    if (!WRITES.includes(method)) return pass;
    this.lateCopies++;
    const arrival = delay(
      random.next() * DELAY_MS_MAX,
      random.chance(LOSS_RATE) ? dropResponse(GIVE_UP_MS) : pass,
    );
    const ms = random.next() * (random.chance(0.2) ? 2 * GIVE_UP_MS : LATE_MS_MAX);
    return {
      kind: 'late-copy',
      ms,
      next: random.chance(LOSS_RATE) ? dropRequest(GIVE_UP_MS) : arrival,
    };
  };

  send<T>(request: () => Promise<T>): Promise<T> {
    this.pending++;
    return request().finally(() => this.pending--);
  }

  async receive(): Promise<void> {}
}

export function backendStore(url: string): Store {
  const isRealTime = url !== 'memory:';
  const opening =
    (plant: (backend: Backend) => Backend): Store['open'] =>
    async (traffic) => {
      const { time, rule } = traffic;
      // Redis doesn't allow stocks and counters unless you accept that it may lose data.
      const options = url.startsWith('redis') ? { acceptLoss: true } : {};
      const backend = await openBackend(url, isRealTime ? options : time);
      return {
        backend,
        connect() {
          const link = faultyBackend(new RoutedBackend(plant(backend), traffic), time);
          link.inject(rule);
          return link;
        },
      };
    };
  return {
    isRealTime,
    open: opening((backend) => backend),
    controls: { 'a late batch is applied': opening(ignoreNumbers) },
  };
}

/** The etcd adapter runs in the client, so it's the adapter's requests that get duplicated. */
export function kvStore(url: string): Store {
  const isRealTime = url !== 'memory:';
  const opening =
    (plant: (kv: Kv) => Kv): Store['open'] =>
    async (traffic) => {
      const { time, rule } = traffic;
      const kv = isRealTime ? await openKv(url) : createFakeKv(time);
      return {
        backend: etcdBackend(kv, time),
        connect: () =>
          etcdBackend(plant(faultyKv(new RoutedKv(kv, traffic), { ...time, rules: [rule] })), time),
      };
    };
  const controls = {
    'a late transaction is applied': opening(ignoreSequence),
    // With this bug, a late duplicate recreates a revoked lease, so late duplicates of writes
    // succeed too.
    'the client chooses the ids of its leases': opening((kv) => new OwnLeaseIds(kv)),
  };
  return { isRealTime, open: opening((kv) => kv), controls };
}
