/**
 * Two routers with two virtual addresses, one managed by `holdfast` and the other by keepalived.
 */
import type { ChildProcess } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { MAIN } from '#support/cli.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { locate } from '../../../../scripts/packages.mjs';
import { type HostCluster, runOn } from '../../support/hosts.ts';

export const TTL_MS = 6_000;
export const ROUTERS: readonly number[] = [0, 1];

/** Keeps a virtual address on one of the routers. */
export interface Gateway {
  readonly address: string;
  start(router: number): void;
  /** Returns the IDs of the processes that manage the address on a router. */
  pids(router: number): readonly number[];
}

export function holdfastGateway(context: Context, hosts: HostCluster): Gateway {
  const address = hosts.network.address(200);
  const processes: ChildProcess[] = [];
  const options = ['--ttl', `${TTL_MS}ms`, '--address', `${address}/24 dev eth0`];
  const command = [process.execPath, MAIN, 'lead', 'gateway', '--url', hosts.url, ...options];
  return {
    address,
    start: (router) => {
      processes[router] = runOn(context, hosts, router, command);
    },
    pids: (router) => pidsOf(processes[router]!),
  };
}

export function keepalivedGateway(context: Context, hosts: HostCluster): Gateway {
  const { network } = hosts;
  const address = network.address(201);
  const processes: ChildProcess[] = [];
  return {
    address,
    start: (router) => {
      const directory = join(context.scratch, `keepalived-${router}`);
      mkdirSync(directory, { recursive: true });
      const file = (name: string): string => join(directory, name);
      writeFileSync(file('conf'), keepalivedConfig(network, router, address));
      const files = ['--use-file', file('conf'), '--pid', file('pid'), '--vrrp_pid', file('vrrp')];
      const command = [locate('keepalived')!, '--vrrp', '--dont-fork', '--log-console', ...files];
      const process = runOn(context, hosts, router, command);
      processes[router] = process;
      context.cleanup(() => signalAll(pidsOf(process), 'SIGKILL'));
    },
    pids: (router) => pidsOf(processes[router]!),
  };
}

function keepalivedConfig(
  network: HostCluster['network'],
  router: number,
  address: string,
): string {
  const [own, peer] = [router, 1 - router].map((host) => network.locations[host]!.address);
  // The master sends a heartbeat every second, and the backup takes over after 3.6 s without one.
  const instance = `state BACKUP
    interface eth0
    virtual_router_id 51
    priority ${100 - router}
    advert_int 1
    unicast_src_ip ${own}
    unicast_peer {
      ${peer}
    }
    virtual_ipaddress {
      ${address}/24 dev eth0
    }`;
  return `vrrp_instance gateway {\n${instance}\n}\n`;
}

/** Returns the IDs of a process and its children, or an empty list if it has exited. */
function pidsOf({ pid, exitCode, signalCode }: ChildProcess): readonly number[] {
  if (!pid || exitCode !== null || signalCode !== null) return [];
  const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8');
  return [pid, ...children.trim().split(' ').filter(Boolean).map(Number)];
}

export function signalAll(pids: readonly number[], signal: NodeJS.Signals): void {
  for (const pid of pids) process.kill(pid, signal);
}
