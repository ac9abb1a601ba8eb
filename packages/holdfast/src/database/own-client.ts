/** The client of a guard that was opened without `hf`. Other guards never load this file. */
import { Client, type ClientOptions } from '../client/client.ts';
import { OnDemandEngine } from '../engine/on-demand.ts';
import { openEngine } from '../engine/open.ts';
import { loadPg, type PgPool } from '../postgres/driver.ts';

/** `reveal` returns a pool of `pg`, or the settings for one. The engine only copies how that pool connects. */
export function connectOnDemand(
  reveal: () => object | Promise<object>,
  options: ClientOptions,
): Client {
  const open = async () => {
    const given = await reveal();
    const pool =
      'totalCount' in given
        ? (given as PgPool)
        : new (await loadPg()).Pool(given as Record<string, unknown>);
    return await openEngine(pool, { clock: options.clock });
  };
  const engine = new OnDemandEngine({ name: 'postgres', allowsPermanentRecords: true }, open);
  return new Client(engine, options, { ownsEngine: true });
}
