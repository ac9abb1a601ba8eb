/** Starts servers that several stories need. Witnesses run from the package tarball. */

import { freePortRange } from '#support/servers/daemon.ts';
import { type Etcd, startEtcdCluster } from '#support/servers/etcd.ts';
import { type Postgres, startPostgres } from '#support/servers/postgres.ts';
import type { Context } from '../../../../../scripts/experiment.ts';
import { findLeader } from '../../../support/backends.ts';
import type { Application } from './application.ts';

export const POSTGRES_NEEDS = { initdb: 'postgresql' } as const;

export async function startDatabase(app: Application, { cleanup }: Context): Promise<Postgres> {
  const database = await startPostgres();
  cleanup(() => database.stop());
  app.env.DATABASE_URL = database.url;
  return database;
}

/** Starts three etcd members and lists the leader first, so that clients connect to it. */
export async function startMembers({ cleanup }: Context): Promise<Etcd[]> {
  const { members, stop } = await startEtcdCluster();
  cleanup(stop);
  const leader = await findLeader(members);
  return [leader, ...members.filter((member) => member !== leader)];
}

export function urlOf(members: readonly { readonly port: number }[]): string {
  return `etcd://${members.map(({ port }) => `127.0.0.1:${port}`).join()}`;
}

/**
 * Runs the `setup` command and starts the witnesses. The command must create a `trial` folder that
 * configures four witnesses on consecutive ports.
 */
export async function startWitnesses(app: Application, setup: string): Promise<void> {
  await app.run('setup', `${setup} --port ${await freePortRange(4)}`, { isQuiet: true });
  const { witnesses } = JSON.parse(app.read('package.json')).scripts;
  await app.start('witnesses', witnesses, { isQuiet: true }).printed(/w4 is listening/);
}
