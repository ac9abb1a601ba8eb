/**
 * Two routers share a virtual IP address, with a third machine as the tiebreaker. The three form an
 * etcd cluster, and `holdfast lead --address` assigns the address to the leader. Each round either
 * partitions the routers from each other, or isolates, pauses, or crashes the leader. The routers
 * must never hold the address at the same time, and clients must reach the current leader after
 * each fault.
 *
 * The control is keepalived, managing a second address on the same routers under the same faults.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { eventually } from '#support/waiting.ts';
import type { Context, Experiment } from '../../../scripts/experiment.ts';
import { quantile } from '../support/child.ts';
import { HOST_NEEDS, type HostCluster, startHosts } from '../support/hosts.ts';
import { AddressLog } from './gateway/address-log.ts';
import { GatewayClient } from './gateway/client.ts';
import {
  type Gateway,
  holdfastGateway,
  keepalivedGateway,
  ROUTERS,
  signalAll,
  TTL_MS,
} from './gateway/routers.ts';

const LONG_ROUNDS = 30;
const PATIENCE_MS = 60_000;
/** How long to wait for keepalived, which replaces its master after 3.6 s without a heartbeat. */
const MASTER_DOWN_MS = 5_000;

export const NEEDS = { ...HOST_NEEDS, arping: 'iputils-arping', keepalived: 'keepalived' } as const;

export const experiment: Experiment = {
  about: 'two routers never hold the same virtual IP address at once (compared with keepalived)',
  needs: NEEDS,
  async run(context) {
    const setup = await startRouters(context);
    const rounds = Number(context.options.rounds ?? (context.long ? LONG_ROUNDS : FAULTS.length));
    const count = { holdfast: 0, keepalived: 0 };
    for (let i = 0; i < rounds; i++) {
      const shared = await runRound(setup, FAULTS[i % FAULTS.length]!);
      if (shared.holdfast) count.holdfast++;
      if (shared.keepalived) count.keepalived++;
    }
    const { log, holdfast, keepalived, takeovers } = setup;
    const times = (of: Gateway): Record<string, number> => {
      const sorted = takeovers.get(of)!;
      return {
        'takeovers seen by a client': sorted.length,
        'ms to a takeover, median': quantile(sorted, 0.5),
        'ms to a takeover, at most': Math.max(0, ...sorted),
      };
    };
    return {
      ok: log.shared(holdfast.address) === 0 && count.keepalived > 0,
      results: {
        'faults injected': rounds,
        'faults with two gateways': count.holdfast,
        'ms with two gateways': log.sharedMs(holdfast.address),
        ...times(holdfast),
      },
      control: {
        broke: count.keepalived > 0,
        'faults with two gateways': count.keepalived,
        'ms with two gateways': log.sharedMs(keepalived.address),
        ...times(keepalived),
      },
    };
  },
};

export interface Setup {
  readonly context: Context;
  readonly hosts: HostCluster;
  readonly log: AddressLog;
  readonly client: GatewayClient;
  readonly holdfast: Gateway;
  readonly keepalived: Gateway;
  /**
   * For each gateway, how many milliseconds it took after each fault until the client's packets
   * reached the other router.
   */
  readonly takeovers: ReadonlyMap<Gateway, number[]>;
}

export async function startRouters(context: Context): Promise<Setup> {
  const hosts = await startHosts(context, ROUTERS.length + 1);
  const log = await AddressLog.start(hosts.network);
  context.cleanup(() => log.close());
  const [holdfast, keepalived] = [
    holdfastGateway(context, hosts),
    keepalivedGateway(context, hosts),
  ];
  const gateways = [holdfast, keepalived];
  const client = await GatewayClient.start(
    hosts.network,
    gateways.map(({ address }) => address),
  );
  context.cleanup(() => client.close());
  for (const gateway of gateways) for (const router of ROUTERS) gateway.start(router);
  const takeovers = new Map(gateways.map((gateway) => [gateway, []]));
  return { context, hosts, log, client, holdfast, keepalived, takeovers };
}

export interface Fault {
  readonly name: string;
  /** Partitions the network. `leader` is the router that holds Holdfast's address. */
  readonly cut?: (hosts: HostCluster, leader: number) => void;
  /** A signal to send to the processes that manage each address, on the router that holds it. */
  readonly signal?: 'SIGSTOP' | 'SIGKILL';
  /** True if the leader can still reach the tiebreaker, so we don't expect a takeover. */
  readonly isHarmless?: boolean;
}

export const FAULTS: readonly Fault[] = [
  {
    name: 'the leader is cut off from the other two',
    cut: ({ network }, leader) => network.partition([leader]),
  },
  { name: 'the process on the leader is stopped', signal: 'SIGSTOP' },
  {
    name: 'the two routers cannot reach each other',
    cut: ({ network }) => network.partition([0], [1]),
    isHarmless: true,
  },
  { name: 'the leader crashes', signal: 'SIGKILL' },
];

/**
 * Injects one fault. Returns, for Holdfast and for keepalived, whether both routers held the
 * address at once.
 */
export async function runRound(
  setup: Setup,
  fault: Fault,
): Promise<{ readonly holdfast: boolean; readonly keepalived: boolean }> {
  const { context, hosts, log, holdfast, keepalived } = setup;
  const [leader, master] = [await onlyHolder(setup, holdfast), await onlyHolder(setup, keepalived)];
  const before = [log.shared(holdfast.address), log.shared(keepalived.address)] as const;
  const faultAtMs = performance.now();
  fault.cut?.(hosts, leader);
  if (fault.signal) {
    signalAll([...holdfast.pids(leader), ...keepalived.pids(master)], fault.signal);
    if (fault.signal === 'SIGKILL') await hosts.members[leader]!.kill();
  }
  await Promise.all([
    fault.isHarmless
      ? pause(TTL_MS + 2_000)
      : takeover(setup, holdfast, 1 - leader, faultAtMs, PATIENCE_MS),
    takeover(setup, keepalived, 1 - master, faultAtMs, MASTER_DOWN_MS),
  ]);
  await repair(setup, fault, leader, master);
  const shared = {
    holdfast: log.shared(holdfast.address) > before[0],
    keepalived: log.shared(keepalived.address) > before[1],
  };
  const say = (isShared: boolean): string => (isShared ? 'TWO GATEWAYS' : 'one gateway');
  const outcome = `holdfast ${say(shared.holdfast)}, keepalived ${say(shared.keepalived)}`;
  context.log(`${fault.name}: ${outcome}`);
  return shared;
}

async function repair(
  { hosts, holdfast, keepalived }: Setup,
  { signal }: Fault,
  leader: number,
  master: number,
): Promise<void> {
  hosts.network.heal();
  if (signal === 'SIGSTOP') {
    signalAll([...holdfast.pids(leader), ...keepalived.pids(master)], 'SIGCONT');
  } else if (signal === 'SIGKILL') {
    hosts.members[leader] = await hosts.members[leader]!.restart();
    holdfast.start(leader);
    keepalived.start(master);
  }
}

/**
 * Waits until exactly one router holds the address and the client is using it. Returns that router.
 */
export async function onlyHolder({ log, client }: Setup, { address }: Gateway): Promise<number> {
  const isSettled = async (): Promise<boolean> => {
    const holders = log.holders(address);
    return holders.length === 1 && (await client.gateway(address)) === holders[0];
  };
  await eventually(isSettled, `one router with ${address}`, PATIENCE_MS);
  return log.holders(address)[0]!;
}

async function takeover(
  { client, takeovers }: Setup,
  gateway: Gateway,
  router: number,
  faultAtMs: number,
  patienceMs: number,
): Promise<void> {
  const isDone = async (): Promise<boolean> => (await client.gateway(gateway.address)) === router;
  try {
    await eventually(isDone, `${gateway.address} on the other router`, patienceMs);
    takeovers.get(gateway)!.push(Math.round(performance.now() - faultAtMs));
  } catch (error) {
    // Only Holdfast has to fail over, because keepalived may keep the same master.
    if (patienceMs === PATIENCE_MS) throw error;
  }
}
