/** The five traffic lights of `green-wave.ts`, each on its own host. */
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import type { Context } from '../../../scripts/experiment.ts';
import { Members } from '../../../test/experiments/etcd/members.ts';
import { HostWorker } from '../../../test/experiments/support/host-worker.ts';
import {
  endProcess,
  type HostCluster,
  startHosts,
} from '../../../test/experiments/support/hosts.ts';
import type { ControllerOptions, Message, Order } from './controller.ts';

const LIGHTS = 5;
const TTL_MS = 3_000;
/** A member without files needs several seconds to join. Then a former lease must not have expired yet. */
const FORGETFUL_TTL_MS = 20_000;
/**
 * A member without files first asks the others for the cluster, in the order of their addresses, and waits 10 s for each that does
 * not answer. In this round, those that it can reach come first.
 */
const FORGETFUL_ROUND = 3;
/** The time in which two coordinators can do damage. */
const AFTERMATH_MS = 2_000;

export class Road {
  /** The rounds in which a former coordinator still believed to be one when the next was elected. */
  doubles = 0;
  conflicts = 0;
  greens = 0;
  /** From the power cut to the next coordinator. */
  readonly takeoversMs: number[] = [];
  readonly #context: Context;
  readonly #hosts: HostCluster;
  readonly #members: Members;
  readonly #forget: boolean;
  readonly #controllers: HostWorker<Order, Message>[] = [];

  private constructor(context: Context, hosts: HostCluster, forget: boolean) {
    this.#forget = forget;
    this.#context = context;
    this.#hosts = hosts;
    this.#members = new Members(hosts.members.map(({ url }) => url));
    context.cleanup(() => this.#members.close());
  }

  /** With `forget`, a member that reboots has kept its votes and its log in memory only. That works for one round. */
  static async start(context: Context, forget: boolean): Promise<Road> {
    const road = new Road(context, await startHosts(context, LIGHTS), forget);
    await Promise.all(road.#hosts.members.map((_, light) => road.#startController(light)));
    // Guards refuse the grants of another authority. One that has been in use before has its name on all members.
    await road.#elect([0]);
    await road.#controllers[0]!.ask('resign', 'resigned');
    return road;
  }

  /** Each round has other lights in the roles. */
  async rebootVoter(round: number = FORGETFUL_ROUND): Promise<void> {
    const { network, members } = this.#hosts;
    const [first, second, rebooted, ...late] = rotate(round) as [
      number,
      number,
      number,
      ...number[],
    ];
    await this.#members.ready();
    network.partition(late);
    const token = await this.#elect([first]);
    const cutAtMs = performance.now();
    await Promise.all([
      members[rebooted]!.kill(),
      endProcess(this.#controllers[rebooted]!.process),
    ]);
    network.dropConnections(rebooted);
    network.partition([first, second]);
    members[rebooted] = await members[rebooted]!.restart({ forget: this.#forget });
    const next = await this.#elect(late);
    this.takeoversMs.push(Math.round(performance.now() - cutAtMs));
    const { isCoordinator: isDouble } = await this.#controllers[first]!.ask('report', 'report');
    if (isDouble) this.doubles++;
    // The former coordinator would notice its loss when the network is healed.
    await pause(AFTERMATH_MS);
    network.heal();
    await this.#startController(rebooted);
    this.#context.log(
      `light ${rebooted + 1} rebooted: the coordinators had tokens ${token} and ${next}, ` +
        `${isDouble ? 'BOTH AT THE SAME TIME' : 'one after the other'}; conflicting greens so far: ${this.conflicts}`,
    );
    await Promise.all(
      [first, ...late].map((light) => this.#controllers[light]!.ask('resign', 'resigned')),
    );
  }

  /** Resolves with the token of the first of these lights that is elected. */
  async #elect(candidates: readonly number[]): Promise<number> {
    const campaign = (light: number) => this.#controllers[light]!.ask('campaign', 'elected');
    return (await Promise.race(candidates.map(campaign))).token;
  }

  async #startController(light: number): Promise<void> {
    const options: ControllerOptions = {
      name: `light ${light + 1}`,
      url: this.#hosts.url,
      ttlMs: this.#forget ? FORGETFUL_TTL_MS : TTL_MS,
      lights: this.#hosts.network.deviceAddresses,
      marks: join(this.#context.scratch, `marks-${light}`),
    };
    const start = {
      hosts: this.#hosts,
      host: light,
      program: 'examples/support/green-wave/controller.ts',
    };
    const count = ({ type }: Message): void => {
      if (type === 'conflict') this.conflicts++;
      else if (type === 'green') this.greens++;
    };
    this.#controllers[light] = await HostWorker.start(this.#context, start, options, count);
  }
}

/** All lights, beginning with another one in each round. */
function rotate(round: number): readonly number[] {
  return Array.from({ length: LIGHTS }, (_, i) => (i + round) % LIGHTS);
}
