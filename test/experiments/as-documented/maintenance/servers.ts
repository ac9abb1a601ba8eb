/**
 * Servers that can be restarted and replaced by their standby. Clients connect through proxies,
 * which keep their address across a failover, as a managed service's endpoint does.
 */
import { existsSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { listProducts, type Product, startLockDatabase } from '#support/servers/lock-databases.ts';
import { killServer, startPostgres, startStandby } from '#support/servers/postgres.ts';
import { startProxy, type TcpProxy } from '#support/servers/proxy.ts';
import { startRedis, startReplica } from '#support/servers/redis.ts';
import { eventually } from '#support/waiting.ts';
import type { Context } from '../../../../scripts/experiment.ts';

export interface Server {
  /** Starts a proxy that always leads to the current primary. */
  openEndpoint(): Promise<TcpProxy>;
  /** Shuts down cleanly, stays down for `downMs`, and resolves when the server is back. */
  restart(downMs: number): Promise<void>;
  /** Kills the primary and promotes its standby. There's only one standby, so this only works once. */
  failOver(): Promise<void>;
}

/** A MariaDB, MySQL, or MongoDB server that only one program uses. */
export interface OtherDatabase extends Omit<Server, 'failOver'> {
  readonly url: string;
}

export function isProduct(name: string | undefined): name is Product {
  return listProducts().some(({ product }) => product === name);
}

export async function startOther(context: Context, product: Product): Promise<OtherDatabase> {
  const database = await startLockDatabase(product);
  context.cleanup(() => database.stop());
  const endpoints = new Endpoints(context, database.server.port);
  return {
    url: await database.createDatabase(),
    openEndpoint: () => endpoints.open(),
    async restart(downMs) {
      const { server } = database;
      server.signal('SIGTERM');
      await eventually(() => !existsSync(`/proc/${server.pid}`), 'shutdown', 60_000);
      await database.restart(() => sleep(downMs));
    },
  };
}

export async function startPostgresPair(context: Context): Promise<Server> {
  let primary = await startPostgres();
  context.cleanup(() => primary.stop());
  const standby = await startStandby(primary);
  context.cleanup(() => standby.stop());
  const endpoints = new Endpoints(context, primary.port);
  return {
    openEndpoint: () => endpoints.open(),
    async restart(downMs) {
      // SIGINT is PostgreSQL's fast shutdown, which `pg_ctl restart` uses too.
      primary.signal('SIGINT');
      await eventually(() => primary.output().includes('database system is shut down'), 'shutdown');
      await sleep(downMs);
      await primary.kill();
      primary = await primary.restart();
    },
    async failOver() {
      const readState = () => primary.psql('select state from pg_stat_replication');
      await eventually(async () => (await readState()).stdout === 'streaming', 'the standby');
      await killServer(primary);
      await standby.psql('select pg_promote()');
      endpoints.redirect(standby.port);
    },
  };
}

export async function startRedisPair(context: Context): Promise<Server> {
  let primary = await startRedis();
  context.cleanup(() => primary.stop());
  const standby = await startReplica(primary);
  context.cleanup(() => standby.stop());
  const endpoints = new Endpoints(context, primary.port);
  return {
    openEndpoint: () => endpoints.open(),
    async restart(downMs) {
      // By default, Redis saves a snapshot when it shuts down. It exits without responding.
      await primary.command('SHUTDOWN', 'SAVE').catch(() => {});
      await sleep(downMs);
      await primary.kill();
      primary = await primary.restart();
    },
    async failOver() {
      await standby.catchUp();
      await primary.kill();
      await standby.promote();
      endpoints.redirect(standby.port);
    },
  };
}

class Endpoints {
  readonly #context: Context;
  readonly #proxies: TcpProxy[] = [];
  #port: number;

  constructor(context: Context, port: number) {
    this.#context = context;
    this.#port = port;
  }

  async open(): Promise<TcpProxy> {
    const proxy = await startProxy(this.#port);
    this.#context.cleanup(() => proxy.close());
    this.#proxies.push(proxy);
    return proxy;
  }

  redirect(port: number): void {
    this.#port = port;
    for (const proxy of this.#proxies) proxy.target = port;
  }
}
