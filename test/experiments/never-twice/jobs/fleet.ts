/**
 * Manages three workers the way a hosting platform would, with automatic restarts and rolling
 * deployments.
 */
import { setTimeout as pause } from 'node:timers/promises';
import type { Replica } from './replica.ts';
import type { ReplicaOptions, Scene } from './scene.ts';

const WORKERS = 3;

export class Fleet {
  readonly workers: Replica[] = [];
  deaths = 0;
  readonly #start: () => Promise<Replica>;

  constructor(
    scene: Scene,
    define: (worker: Replica) => Promise<unknown>,
    options?: ReplicaOptions,
  ) {
    this.#start = async () => {
      const worker = await scene.start(options);
      await define(worker);
      return worker;
    };
  }

  async open(): Promise<this> {
    this.workers.push(...(await Promise.all(Array.from({ length: WORKERS }, this.#start))));
    return this;
  }

  async replaceDead(): Promise<void> {
    for (const [at, worker] of this.workers.entries()) {
      if (worker.isAlive) continue;
      this.deaths++;
      this.workers[at] = await this.#start();
    }
  }

  async replaceDeadUntil(end: Promise<unknown>): Promise<void> {
    const ended = end.then(() => true);
    while (!(await Promise.race([ended, pause(100)]))) await this.replaceDead();
    await this.replaceDead();
  }

  /** Starts a new process, and then sends SIGTERM to the old one. */
  async replace(old: Replica): Promise<void> {
    this.workers[this.workers.indexOf(old)] = await this.#start();
    if (old.isAlive) await old.terminate();
  }

  async deploy(): Promise<void> {
    for (const old of [...this.workers]) await this.replace(old);
  }
}
