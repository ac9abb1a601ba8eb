/**
 * Starts servers that several stories need. Holdfast's own servers run from the package tarball.
 */
import { resolve } from 'node:path';
import type { Context } from '../../../../../scripts/experiment.ts';
import { SOURCE_FLAGS } from '../../../../../scripts/source.mjs';
import { freePortRange } from '../../../../support/servers/daemon.ts';
import { type Postgres, startPostgres } from '../../../../support/servers/postgres.ts';
import type { Application } from './application.ts';
import type { Program } from './program.ts';

export const POSTGRES_NEEDS = { initdb: 'postgresql' } as const;

export async function startDatabase(app: Application, { cleanup }: Context): Promise<Postgres> {
  const database = await startPostgres();
  cleanup(() => database.stop());
  app.env.DATABASE_URL = database.url;
  return database;
}

/** Starts the program behind `npm run cluster`, and returns the URL that it tells the user to export. */
export async function startCluster(app: Application, { cleanup }: Context): Promise<string> {
  const command = [process.execPath, ...SOURCE_FLAGS, resolve('examples/majority-quorum/serve.ts')];
  const program = app.start('cluster', command, { isQuiet: true });
  // Unlike SIGKILL, this lets the program stop its etcd members.
  cleanup(() => program.stop());
  return (await program.printed(/export HOLDFAST_URL=(\S+)\n/))[1]!;
}

export async function startServer(
  app: Application,
  store = 'memory:',
): Promise<{ program: Program; port: number }> {
  const program = app.start('server', `holdfast server run --listen 0 --store ${store}`, {
    isQuiet: true,
  });
  const [, port] = await program.printed(/"url":"http:\/\/127\.0\.0\.1:(\d+)"/);
  return { program, port: Number(port) };
}

/** `setup` makes the folder `trial`, whose four witnesses have consecutive ports. */
export async function startWitnesses(app: Application, setup: string): Promise<void> {
  await app.run('setup', `${setup} --port ${await freePortRange(4)}`, { isQuiet: true });
  const { witnesses } = JSON.parse(app.read('package.json')).scripts;
  await app.start('witnesses', witnesses, { isQuiet: true }).printed(/w4 is listening/);
}
