/** The pad or the printer of `robots-in-a-partition.ts`, and a user of it on each host. */
import { setTimeout as pause } from 'node:timers/promises';
import { type Device, guardDevice, startDevice } from '../../../examples/support/device.ts';
import type { Context } from '../../../scripts/experiment.ts';
import { HostWorker } from '../../../test/experiments/support/host-worker.ts';
import type { HostCluster } from '../../../test/experiments/support/hosts.ts';
import type { Message, Order, UserOptions } from './user.ts';

const TTL_MS = 3_000;
/** How long both holders send commands. */
const TOGETHER_MS = 1_000;

/** The holder of all devices is cut off from the cluster with one other host. Each round has other hosts in the roles. */
export async function cutOffHolders(
  { network, members }: HostCluster,
  devices: readonly SharedDevice[],
  round: number,
): Promise<void> {
  const hosts = members.map((_, host) => (host + round) % members.length);
  const [holder, neighbor, ...majority] = hosts as [number, number, ...number[]];
  await Promise.all(devices.map((device) => device.use(holder)));
  network.partition([holder, neighbor]);
  await Promise.all(devices.map((device) => device.takeOver(neighbor, majority)));
  await pause(TOGETHER_MS);
  for (const device of devices) device.count();
  network.heal();
  await Promise.all(devices.map((device) => device.stop()));
}

/** A device with a guard, the same without, and a user on each host. */
export class SharedDevice {
  minorityGrants = 0;
  refusals = 0;
  /** The rounds in which the former user was served after the next one. */
  readonly mixed = { guarded: 0, open: 0 };
  readonly takeoversMs: number[] = [];
  readonly #context: Context;
  readonly #name: string;
  readonly #guarded: Device;
  readonly #open: Device;
  readonly #users: readonly HostWorker<Order, Message>[];
  #isNeighborServed = false;

  private constructor(
    context: Context,
    name: string,
    devices: { readonly guarded: Device; readonly open: Device },
    users: readonly HostWorker<Order, Message>[],
  ) {
    this.#context = context;
    this.#name = name;
    this.#guarded = devices.guarded;
    this.#open = devices.open;
    this.#users = users;
  }

  static async startAll(
    context: Context,
    hosts: HostCluster,
    ...names: readonly string[]
  ): Promise<readonly SharedDevice[]> {
    return await Promise.all(names.map((name) => SharedDevice.#start(context, hosts, name)));
  }

  static async #start(context: Context, hosts: HostCluster, name: string): Promise<SharedDevice> {
    const { hub } = hosts.network;
    const [guarded, open] = [await startDevice(context, hub), await startDevice(context, hub)];
    const ports = {
      guarded: await guardDevice(context, guarded, name, { host: hub, onNewer: 'abort' }),
      open: open.port,
    };
    let device: SharedDevice | undefined;
    const receive = ({ type }: Message): void => {
      if (type === 'refused' && device) device.refusals++;
    };
    const startUser = (_: unknown, host: number): Promise<HostWorker<Order, Message>> => {
      const options: UserOptions = {
        name: `host ${host + 1}`,
        url: hosts.url,
        ttlMs: TTL_MS,
        device: { host: hub, ...ports },
        lock: name,
      };
      const program = 'examples/support/charging-pad/user.ts';
      return HostWorker.start(context, { hosts, host, program }, options, receive);
    };
    device = new SharedDevice(
      context,
      name,
      { guarded, open },
      await Promise.all(hosts.members.map(startUser)),
    );
    return device;
  }

  async use(host: number): Promise<void> {
    await this.#users[host]!.ask('use', 'granted');
  }

  /** The neighbor is cut off with the holder, so only one of the majority should get the lock. */
  async takeOver(neighbor: number, majority: readonly number[]): Promise<void> {
    const cutAtMs = performance.now();
    this.#isNeighborServed = false;
    void this.#users[neighbor]!.ask('use', 'granted').then(
      () => {
        this.#isNeighborServed = true;
      },
      () => {},
    );
    await Promise.race(majority.map((host) => this.use(host)));
    this.takeoversMs.push(Math.round(performance.now() - cutAtMs));
  }

  /** Call this before the network is healed. */
  count(): void {
    if (this.#isNeighborServed) this.minorityGrants++;
    const isMixed = [this.#guarded, this.#open].map(({ lines }) => hasReturned(lines));
    if (isMixed[0]) this.mixed.guarded++;
    if (isMixed[1]) this.mixed.open++;
    const say = (is: boolean | undefined): string => (is ? 'TWO USERS' : 'one after the other');
    this.#context.log(`${this.#name}: with a guard ${say(isMixed[0])}, without ${say(isMixed[1])}`);
  }

  async stop(): Promise<void> {
    await Promise.all(this.#users.map((user) => user.ask('stop', 'stopped')));
    this.#guarded.lines.length = 0;
    this.#open.lines.length = 0;
  }
}

/** Whether a user was served again after another one. */
function hasReturned(lines: readonly string[]): boolean {
  const turns = lines.filter((line, i) => line !== lines[i - 1]);
  return new Set(turns).size < turns.length;
}
