import type { Experiment } from '../scripts/experiment.ts';
import { startPgBouncer, startPostgres } from '../test/support/servers/postgres.ts';
import { type Design, LEASE_TABLE, PROGRAM } from './postgres/designs.ts';
import type { Work } from './support/lock-client.ts';
import { Clients, noteIn } from './support/lock-clients.ts';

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

export const experiment: Experiment = {
  about: 'locks on PostgreSQL and through PgBouncer, against a lease row and advisory locks',
  needs: { postgres: 'postgresql', psql: 'postgresql', pgbouncer: 'pgbouncer' },
  async run(context) {
    const server = await startPostgres({ settings: { shared_buffers: '128MB' } });
    context.cleanup(() => server.stop());
    const bouncer = await startPgBouncer(server, { poolSize: 16 });
    context.cleanup(() => bouncer.stop());
    await server.psql(LEASE_TABLE);
    const clients = new Clients(context, PROGRAM);
    const results: Record<string, number | string> = {
      PostgreSQL: (await server.psql('show server_version')).stdout,
    };
    const note = noteIn(results, context);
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

    const ratio = await clients.compareQueues(server.url, note);
    met.push(note(`hand-over, 1,000 ÷ 8 (≤ ${LONG_QUEUE_MAX})`, ratio) <= LONG_QUEUE_MAX);
    return { ok: true, meetsTargets: met.every(Boolean), results, control: {} };
  },
};
