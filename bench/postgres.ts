/**
 * Compares locks on PostgreSQL with a plain lease row and with advisory locks. Each client is a process. `8×1` is eight
 * clients with one lock each at a time. The designs take turns, and each figure is the median of the rounds.
 */
import type { ChildProcess } from 'node:child_process';
import type { Context, Experiment } from '../scripts/experiment.ts';
import { ask, quantile, startChild } from '../test/experiments/support/child.ts';
import { startPgBouncer, startPostgres } from '../test/support/servers/postgres.ts';
import { CLIENT_PROGRAM, type Load, machineMs, type Sample, type Work } from './postgres/client.ts';
import { type Design, LEASE_TABLE } from './postgres/designs.ts';

interface Row extends Work {
  readonly clients: number;
  readonly isPooled?: boolean;
  /** The targets, as parts of the lease row's figures. */
  readonly rateMin: number;
  readonly waitMax?: number;
}

const ONE_LOCK = { clients: 8, isContended: true, holdMs: 1 };
const ROWS: Readonly<Record<string, Row>> = {
  '1×1': { clients: 1, rateMin: 0.5 },
  '1×64': { clients: 1, atOnce: 64, rateMin: 2 },
  '8×1': { clients: 8, rateMin: 0.45 },
  'one lock': { ...ONE_LOCK, rateMin: 0.7, waitMax: 0.3 },
  'PgBouncer, 8×1': { clients: 8, isPooled: true, rateMin: 0.35 },
  'PgBouncer, one lock': { ...ONE_LOCK, isPooled: true, rateMin: 0.4 },
  'PgBouncer, connect, cycle, close': { clients: 1, isPooled: true, isCold: true, rateMin: 0.3 },
  '32×1': { clients: 32, rateMin: 0.4 },
};
const LONG_QUEUE_MAX = 1.3;

type Side = Omit<Load, 'untilMs'> & { readonly clients: number };
type Figures = Record<'perSecond' | 'waitMs' | 'handOverMs', number>;

export const experiment: Experiment = {
  about: 'locks on PostgreSQL and through PgBouncer, against a lease row and advisory locks',
  needs: { postgres: 'postgresql', psql: 'postgresql', pgbouncer: 'pgbouncer' },
  async run(context) {
    const server = await startPostgres({ settings: { shared_buffers: '128MB' } });
    context.cleanup(() => server.stop());
    const bouncer = await startPgBouncer(server, { poolSize: 16 });
    context.cleanup(() => bouncer.stop());
    await server.psql(LEASE_TABLE);
    const clients = new Clients(context);
    const results: Record<string, number | string> = {
      PostgreSQL: (await server.psql('show server_version')).stdout,
    };
    const note = (name: string, value: number): number => {
      results[name] = Number(value.toPrecision(3));
      context.log(`${name}: ${results[name]}`);
      return value;
    };
    const met: boolean[] = [];

    for (const [name, row] of Object.entries(ROWS)) {
      const { url } = row.isPooled ? bouncer : server;
      const designs: Design[] = row.isPooled
        ? ['holdfast', 'leaseRow']
        : ['holdfast', 'leaseRow', 'advisory'];
      const [ours, lease, advisory] = await clients.compare(
        designs.map((design) => ({ ...row, design, url })),
      );
      note(`${name}: cycles/s`, ours!.perSecond);
      note(`${name}: lease row, cycles/s`, lease!.perSecond);
      if (advisory) note(`${name}: advisory lock, cycles/s`, advisory.perSecond);
      met.push(
        note(`${name}: ÷ lease row (≥ ${row.rateMin})`, ours!.perSecond / lease!.perSecond) >=
          row.rateMin,
      );
      if (row.waitMax)
        met.push(
          note(`${name}: p99 wait ÷ lease row (≤ ${row.waitMax})`, ours!.waitMs / lease!.waitMs) <=
            row.waitMax,
        );
    }

    const queue: Side = { clients: 8, isContended: true, design: 'holdfast', url: server.url };
    const [short, long] = await clients.compare([queue, { ...queue, atOnce: 125 }]);
    const ratio =
      note('hand-over with 1,000 waiters, ms', long!.handOverMs) /
      note('hand-over with 8, ms', short!.handOverMs);
    met.push(note(`hand-over, 1,000 ÷ 8 (≤ ${LONG_QUEUE_MAX})`, ratio) <= LONG_QUEUE_MAX);
    return { ok: true, meetsTargets: met.every(Boolean), results, control: {} };
  },
};

class Clients {
  readonly #context: Context;
  readonly #processes: ChildProcess[] = [];

  constructor(context: Context) {
    this.#context = context;
  }

  async compare(sides: readonly Side[]): Promise<Figures[]> {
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
        handOverMs: median('handOverMs'),
      };
    });
  }

  async #measure({ clients, ...load }: Side): Promise<Figures> {
    const program = new URL(CLIENT_PROGRAM);
    while (this.#processes.length < clients)
      this.#processes.push((await startChild(this.#context, program, []))[0]);
    const ms = this.#context.options.quick ? 700 : 2_000;
    // The time before is for connecting and warming up.
    const fromMs = machineMs() + ms + clients * 50;
    const untilMs = fromMs + ms;
    const answers = this.#processes
      .slice(0, clients)
      .map((child) => ask<Sample[]>(child, JSON.stringify({ ...load, untilMs })));
    const samples = (await Promise.all(answers))
      .flat()
      .filter(({ grantedMs }) => grantedMs >= fromMs && grantedMs < untilMs)
      .sort((a, b) => a.grantedMs - b.grantedMs);
    // Within one process, a hand-over needs no notification.
    const handOvers = samples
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
      handOverMs: quantile(handOvers, 0.5),
    };
  }
}
