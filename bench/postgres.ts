/**
 * Compares our lock cycles on PostgreSQL, which are durable, fair and fenced, with session advisory
 * locks, which are none of these and write nothing to disk.
 *
 * Advisory locks are measured on kept connections and with a new connection for each cycle. Behind
 * a pooler in transaction mode they need the latter.
 */
import pg from 'pg';
import type { Context, Experiment, Results } from '../scripts/experiment.ts';
import { connect } from '../src/client/client.ts';
import { open } from '../src/engine/postgres/open.ts';
import { startPostgres } from '../test/support/servers/postgres.ts';
import { type Cycle, lockCycle, measureRate, transactionCycle } from './support/cycles.ts';

export const experiment: Experiment = {
  about: 'lock cycles on PostgreSQL against session advisory locks, 1 and 64 at once',
  needs: { postgres: 'postgresql', psql: 'postgresql' },
  async run(context) {
    const ms = context.options.quick ? 1_500 : 5_000;
    const server = await startPostgres({ settings: { shared_buffers: '128MB' } });
    context.cleanup(() => server.stop());
    const results: Record<string, number> = {};
    const measure = async (name: string, atOnce: number, cycle: Cycle): Promise<void> => {
      for (let worker = 0; worker < Math.min(atOnce, 4); worker++) await cycle(worker);
      const { perSecond, medianMs } = await measureRate(cycle, atOnce, ms);
      results[`${name}, ${atOnce} at once: cycles/s`] = Math.round(perSecond);
      results[`${name}, ${atOnce} at once: median ms`] = Number(medianMs.toFixed(2));
      context.log(
        `${name}, ${atOnce} at once: ${Math.round(perSecond)}/s, ${medianMs.toFixed(2)} ms`,
      );
    };

    for (const atOnce of [1, 64]) {
      await measure('holdfast lock', atOnce, await ours(context, server.url));
      await measure('holdfast engine', atOnce, await transactionsOnly(context, server.url));
      const kept = await advisoryKept(context, server.url, atOnce);
      await measure('advisory, connection kept', atOnce, kept);
      await measure('advisory, new connection', atOnce, advisoryNew(server.url));
    }
    const ratio = (one: string, other: string, atOnce: number): number =>
      Number(
        (
          results[`${one}, ${atOnce} at once: cycles/s`]! /
          results[`${other}, ${atOnce} at once: cycles/s`]!
        ).toFixed(2),
      );
    const ratios: Results = {
      '1 at once, × advisory kept': ratio('holdfast lock', 'advisory, connection kept', 1),
      '1 at once, × advisory new': ratio('holdfast lock', 'advisory, new connection', 1),
      '64 at once, × advisory kept': ratio('holdfast lock', 'advisory, connection kept', 64),
      '64 at once, × advisory new': ratio('holdfast lock', 'advisory, new connection', 64),
    };
    return { ok: true, results: { ...results, ...ratios }, control: {} };
  },
};

async function ours(context: Context, url: string): Promise<Cycle> {
  const engine = await open(url, { direct: true });
  const client = await connect(engine, { ttl: 30_000 });
  context.cleanup(() => engine.close());
  context.cleanup(() => client.close());
  return lockCycle(client);
}

async function transactionsOnly(context: Context, url: string): Promise<Cycle> {
  const engine = await open(url, { direct: true });
  context.cleanup(() => engine.close());
  return await transactionCycle(engine);
}

async function advisoryKept(context: Context, url: string, atOnce: number): Promise<Cycle> {
  const clients = await Promise.all(
    Array.from({ length: atOnce }, async () => {
      const client = new pg.Client({ connectionString: url });
      await client.connect();
      context.cleanup(() => client.end());
      return client;
    }),
  );
  return async (worker) => {
    await clients[worker]!.query('select pg_advisory_lock($1)', [worker]);
    await clients[worker]!.query('select pg_advisory_unlock($1)', [worker]);
  };
}

function advisoryNew(url: string): Cycle {
  return async (worker) => {
    const client = new pg.Client({ connectionString: url });
    await client.connect();
    try {
      await client.query('select pg_advisory_lock($1)', [worker]);
      await client.query('select pg_advisory_unlock($1)', [worker]);
    } finally {
      await client.end();
    }
  };
}
