/**
 * Compares `withLock` with advisory locks, and Holdfast's leases with a handwritten lease row. A
 * row named `8×4` uses eight client processes with four concurrent callers each.
 */

import { startPgBouncer, startPostgres } from '#support/servers/postgres.ts';
import type { Experiment } from '../scripts/experiment.ts';
import { type Design, PROGRAM, TABLES } from './postgres/designs.ts';
import type { Workload } from './support/lock-client.ts';
import { Clients, noteIn } from './support/lock-clients.ts';
import { readVersion } from './support/versions.ts';

interface Row extends Workload {
  readonly clients: number;
  readonly isPooled?: boolean;
  readonly showsWait?: boolean;
}

interface Comparison {
  readonly ours: Design;
  readonly peer: Design;
  readonly rows: Readonly<Record<string, Row>>;
}

const COMPARISONS: readonly Comparison[] = [
  {
    ours: 'withLock',
    peer: 'advisory',
    rows: {
      'withLock 1×1': { clients: 1 },
      'withLock 1×16': { clients: 1, atOnce: 16 },
      'withLock 8×1': { clients: 8 },
      'withLock, one name, 8×4': { clients: 8, atOnce: 4, isContended: true },
      'withLock, PgBouncer, 8×1': { clients: 8, isPooled: true },
    },
  },
  {
    ours: 'holdfast',
    peer: 'lease row',
    rows: {
      '1×1': { clients: 1 },
      '1×64': { clients: 1, atOnce: 64 },
      '8×1': { clients: 8 },
      'one lock': { clients: 8, isContended: true, holdMs: 1, showsWait: true },
      'PgBouncer, 8×1': { clients: 8, isPooled: true },
    },
  },
];

export const experiment: Experiment = {
  about:
    'compares `withLock` with advisory locks and leases with a lease row, directly and via PgBouncer',
  needs: { postgres: 'postgresql', psql: 'postgresql', pgbouncer: 'pgbouncer' },
  async run(context) {
    const server = await startPostgres({ settings: { shared_buffers: '128MB' } });
    context.cleanup(() => server.stop());
    const bouncer = await startPgBouncer(server, { poolSize: 16 });
    context.cleanup(() => bouncer.stop());
    await server.psql(TABLES);
    const clients = new Clients(context, PROGRAM);
    const results: Record<string, number | string> = {
      PostgreSQL: (await server.psql('show server_version')).stdout,
      pg: readVersion('pg'),
    };
    const note = noteIn(results, context);

    for (const { ours, peer, rows } of COMPARISONS) {
      for (const [name, row] of Object.entries(rows)) {
        const { url } = row.isPooled ? bouncer : server;
        const [own, other] = await clients.compare(
          [ours, peer].map((design) => ({ ...row, design, url })),
        );
        note(`${name}: cycles/s`, own!.perSecond);
        note(`${name}: ${peer}, cycles/s`, other!.perSecond);
        note(`${name}: ÷ ${peer}`, own!.perSecond / other!.perSecond);
        if (row.showsWait) note(`${name}: p99 wait ÷ ${peer}`, own!.waitMs / other!.waitMs);
      }
    }

    note('handoff time, 1,000 waiters ÷ 8 waiters', await clients.compareQueues(server.url, note));
    return { ok: true, results, control: {} };
  },
};
