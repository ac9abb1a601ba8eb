/**
 * The setups that our guides and error messages recommend, and the ones that `fence` has to reject.
 * SQLite and PGlite aren't listed, because a frozen transaction keeps a successor from writing to them.
 */
import { ORMS, openDrizzleOnPostgresJs4, POSTGRES_JS_ORMS } from '#support/orms/clients.ts';
import { IMPLICIT_ORMS } from '#support/orms/implicit.ts';
import { MYSQL_ORMS } from '#support/orms/mysql-clients.ts';
import { MONGO_CLIENTS } from '../mongodb.ts';
import type { OpenClient } from '../pair.ts';
import { toClient, toClients } from '../sql.ts';

export type Method = 'withLock' | 'withFence' | 'fence' | 'follow';

export interface Setup {
  readonly name: string;
  readonly open: OpenClient;
  /** Opens the client that's passed to `createHoldfast`, if that's a different one. */
  readonly openForGuard?: OpenClient;
  /** True if `fence` gets a function that runs a statement, instead of the transaction itself. */
  readonly passesFunction?: boolean;
}

/** Libraries with implicit transactions are in separate groups, because they patch their ORM. */
const GROUPS = {
  PostgreSQL: toClients({ ...ORMS, 'Drizzle on postgres.js 4': openDrizzleOnPostgresJs4 }),
  MySQL: toClients(MYSQL_ORMS),
  MongoDB: MONGO_CLIENTS,
  'implicit transactions': toClients(IMPLICIT_ORMS),
};
export type Group = keyof typeof GROUPS;

/** The one setup that's unsafe, as the guarantees say. It shows that the test can find a stale write. */
export const CONTROL = 'control: a function that hides postgres.js 3';

const openForGuard = toClient(ORMS.pg!);
const functionOn = (name: string, open: (typeof ORMS)[string] | undefined): Setup => ({
  name,
  open: toClient(open!),
  openForGuard,
  passesFunction: true,
});

/** In these setups, `createHoldfast` gets a `pg` pool, and the application starts its own transactions. */
const BESIDE_PG: readonly Setup[] = [
  ...Object.entries(toClients(POSTGRES_JS_ORMS)).map(([name, open]) => ({
    name,
    open,
    openForGuard,
  })),
  functionOn('a function on pg', ORMS.pg),
  functionOn('a function on postgres.js 4', ORMS['postgres.js 4']),
  functionOn('a function on postgres.js 3', ORMS['postgres.js 3']),
  functionOn(CONTROL, ORMS['Kysely on postgres.js 3']),
];

export function listMethods(group: Group): Method[] {
  const methods: Method[] = ['withLock', 'withFence', 'fence'];
  return group === 'PostgreSQL' ? [...methods, 'follow'] : methods;
}

export function listSetups(group: Group, method: Method): Setup[] {
  const setups = Object.entries(GROUPS[group]).map(([name, open]) => ({ name, open }));
  // `follow` needs `pg`, and the process's first guard has to be the one on Prisma.
  if (method === 'follow')
    return setups
      .filter(({ name }) => !name.includes('postgres.js'))
      .sort((a, b) => Number(b.name === 'Prisma') - Number(a.name === 'Prisma'));
  return group === 'PostgreSQL' && method === 'fence' ? [...setups, ...BESIDE_PG] : setups;
}
