/**
 * Emulates several hosts on a private network, each running one member of an etcd cluster. Programs
 * run on them as they would on real machines.
 */
import { type ChildProcess, type StdioOptions, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync } from 'node:fs';
import { join } from 'node:path';
import { type Etcd, startEtcdCluster } from '#support/servers/etcd.ts';
import { NETWORK_NEEDS, Network, NO_NETWORK } from '#support/servers/network.ts';
import type { Context } from '../../../scripts/experiment.ts';

export const HOST_NEEDS = { etcd: 'etcd-server', ...NETWORK_NEEDS } as const;

/** A set of hosts that programs can run on. */
export interface Hosts {
  readonly network: Pick<Network, 'locations'>;
}

/** The real machine, for programs that don't need a separate network. */
export const THIS_MACHINE: Hosts = {
  network: { locations: [{ address: '127.0.0.1', within: [] }] },
};

export interface HostCluster extends Hosts {
  readonly network: Network;
  /** The etcd member on each host. When a member restarts, its entry is replaced. */
  readonly members: Etcd[];
  /** The cluster's URL, to pass to `connect`. */
  readonly url: string;
}

/**
 * Creates the hosts and starts etcd on them. Throws if we aren't allowed to create network
 * namespaces.
 */
export async function startHosts(context: Context, size: number): Promise<HostCluster> {
  const network = Network.create(size);
  if (!network) throw new Error(NO_NETWORK);
  context.cleanup(() => network.remove());
  const cluster = await startEtcdCluster(size, { locations: network.locations });
  const members = [...cluster.members];
  context.cleanup(() => Promise.all(members.map((member) => member.stop())));
  const url = `etcd://${cluster.urls.map((one) => new URL(one).host).join(',')}`;
  return { network, members, url };
}

/**
 * Runs a callback with its own context and directory, and cleans up as soon as it finishes. Use
 * this to run several clusters in sequence, because a process can only have one network at a time.
 */
export async function isolated<T>(
  context: Context,
  callback: (context: Context) => Promise<T>,
): Promise<T> {
  const undo: (() => unknown)[] = [];
  const cleanUp = async (): Promise<void> => {
    for (const step of undo.splice(0).reverse()) await step();
  };
  // Also register with the outer context, so that we clean up if the proof is interrupted.
  context.cleanup(cleanUp);
  try {
    const scratch = mkdtempSync(join(context.scratch, 'part-'));
    return await callback({ ...context, scratch, cleanup: (step) => undo.push(step) });
  } finally {
    await cleanUp();
  }
}

/** Starts a program on a host, and kills it when the proof finishes. */
export function runOn(
  context: Context,
  { network }: Hosts,
  host: number,
  command: readonly string[],
  stdio: StdioOptions = 'ignore',
): ChildProcess {
  const [program = '', ...args] = [...network.locations[host]!.within, ...command];
  const child = spawn(program, args, { stdio });
  context.cleanup(() => endProcess(child));
  return child;
}

/** Kills a process, and waits for it to exit. Does nothing if it has already exited. */
export async function endProcess(child: ChildProcess): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return;
  const ended = once(child, 'exit');
  child.kill('SIGKILL');
  await ended;
}
