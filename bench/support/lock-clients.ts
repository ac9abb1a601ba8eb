/**
 * Compares lock implementations using client processes. They take turns, and each result is the
 * median across rounds.
 */
import type { ChildProcess } from 'node:child_process';
import type { Context } from '../../scripts/experiment.ts';
import { ask, quantile, startChild } from '../../test/experiments/support/child.ts';
import { type Load, machineMs, type Sample } from './lock-client.ts';

export const WAITERS: readonly number[] = [8, 96, 1_000];

/**
 * Each process warms up for at least 3 seconds and 4,000 cycles, but never more than 10 seconds.
 */
const WARM_UP = { msMin: 3_000, cycles: 4_000, msMax: 10_000 };

type Side = Omit<Load, 'untilMs'> & { readonly clients: number };
type Figures = Record<'perSecond' | 'waitMs' | 'handoffMs', number>;

/** Returns a function that prints a figure, adds it to the results, and returns it. */
export function noteIn(
  results: Record<string, number | string>,
  context: Context,
): (name: string, value: number) => number {
  return (name, value) => {
    results[name] = Number(value.toPrecision(3));
    context.log(`${name}: ${results[name]}`);
    return value;
  };
}

export class Clients {
  readonly #context: Context;
  readonly #program: URL;
  readonly #roundMs: number;
  readonly #processes: ChildProcess[] = [];

  /** `program` is the URL of a module that calls `serveLoads`. */
  constructor(context: Context, program: string, roundMs = 2_000) {
    this.#roundMs = context.options.quick ? 700 : roundMs;
    this.#program = new URL(program);
    this.#context = context;
  }

  async compare(sides: readonly Side[]): Promise<Figures[]> {
    if (!this.#context.options.quick) for (const side of sides) await this.#warmUp(side);
    const rounds = sides.map((): Figures[] => []);
    for (let round = 0; round < (this.#context.options.quick ? 1 : 3); round++) {
      for (const [at, side] of sides.entries()) rounds[at]!.push(await this.#measure(side));
    }
    return rounds.map((all) => {
      const median = (name: keyof Figures): number =>
        quantile(
          all.map((one) => one[name]),
          0.5,
        );
      return {
        perSecond: median('perSecond'),
        waitMs: median('waitMs'),
        handoffMs: median('handoffMs'),
      };
    });
  }

  /** Returns the handoff time in the longest queue divided by the handoff time in the shortest. */
  async compareQueues(url: string, note: ReturnType<typeof noteIn>): Promise<number> {
    const clients = 8;
    const figures = await this.compare(
      WAITERS.map((length) => ({
        clients,
        atOnce: length / clients,
        isContended: true,
        design: 'holdfast',
        url,
      })),
    );
    const timesMs = figures.map(({ handoffMs }, at) =>
      note(`handoff with ${WAITERS[at]} waiters, median ms`, handoffMs),
    );
    return timesMs.at(-1)! / timesMs[0]!;
  }

  async #warmUp({ clients, ...load }: Side): Promise<void> {
    const processes = await this.#start(clients);
    const enough = { cycles: WARM_UP.cycles, fromMs: machineMs() + WARM_UP.msMin };
    const request = JSON.stringify({ ...load, enough, untilMs: machineMs() + WARM_UP.msMax });
    await Promise.all(processes.map((child) => ask(child, request)));
  }

  async #start(clients: number): Promise<ChildProcess[]> {
    while (this.#processes.length < clients)
      this.#processes.push((await startChild(this.#context, this.#program, []))[0]);
    return this.#processes.slice(0, clients);
  }

  async #measure({ clients, ...load }: Side): Promise<Figures> {
    const processes = await this.#start(clients);
    const ms = this.#roundMs;
    // Don't start measuring until the clients have had time to connect and fill the queues.
    const fromMs = machineMs() + ms / 2 + clients * 50;
    const untilMs = fromMs + ms;
    const responses = processes.map((child) =>
      ask<Sample[]>(child, JSON.stringify({ ...load, untilMs })),
    );
    const samples = (await Promise.all(responses))
      .flat()
      .filter(({ grantedMs }) => grantedMs >= fromMs && grantedMs < untilMs)
      .sort((a, b) => a.grantedMs - b.grantedMs);
    // Only count handoffs between processes, because one within a process doesn't need a
    // notification.
    const handoffs = samples
      .slice(1)
      .flatMap(({ pid, grantedMs }, at) =>
        pid === samples[at]!.pid ? [] : grantedMs - samples[at]!.releasedMs,
      );
    return {
      perSecond: (samples.length * 1_000) / ms,
      waitMs: quantile(
        samples.map(({ askedMs, grantedMs }) => grantedMs - askedMs),
        0.99,
      ),
      handoffMs: quantile(handoffs, 0.5),
    };
  }
}
