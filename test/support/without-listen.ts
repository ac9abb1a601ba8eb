/**
 * A `pg` pool where `LISTEN` doesn't work, as if a proxy were rejecting or ignoring the command.
 */
import pg from 'pg';

const REJECTION = `do $$ begin raise insufficient_privilege using message = 'LISTEN is not allowed'; end $$`;

/**
 * Creates the pool. With `ignored`, `LISTEN` succeeds but no notification ever arrives. `hits`
 * counts the `LISTEN` commands.
 */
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
      return query(fault === 'refused' ? REJECTION : 'select 1');
    };
    Object.assign(client, { query: replace });
  });
  return { pool, hits: () => hits };
}
