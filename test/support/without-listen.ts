/**
 * A `pg` pool where `LISTEN` doesn't work, as if a proxy were rejecting or ignoring the command.
 */
import pg from 'pg';

const REFUSAL = `do $$ begin raise insufficient_privilege using message = 'LISTEN is not allowed'; end $$`;

/** With `ignored`, the command succeeds, and no notification ever arrives. `hits` counts the commands. */
export function poolWithoutListen(
  connectionString: string,
  fault: 'refused' | 'ignored',
): { readonly pool: pg.Pool; hits(): number } {
  let hits = 0;
  const pool = new pg.Pool({ connectionString }).on('connect', (client) => {
    const query = client.query.bind(client);
    const replace = (sql: string, values: string[]) => {
      if (!String(sql).startsWith('listen ')) return query(sql, values);
      hits++;
      return query(fault === 'refused' ? REFUSAL : 'select 1');
    };
    Object.assign(client, { query: replace });
  });
  return { pool, hits: () => hits };
}
