/** MariaDB, MySQL, and MongoDB behind one interface, with default settings and unprivileged users. */
import { MongoClient } from 'mongodb';
import { createConnection } from 'mysql2/promise';
import { type Daemon, installed } from './daemon.ts';
import { startMongo } from './mongodb.ts';
import { startMysql } from './mysql.ts';

export type Product = 'MariaDB' | 'MySQL' | 'MongoDB';

export interface LockDatabase {
  readonly store: 'mysql' | 'mongodb';
  /** The server's current process. */
  readonly server: Daemon;
  /** Creates an empty database, and returns the URL for a user who can only use that database. */
  createDatabase(): Promise<string>;
  /** Kills the server, and starts it again with the same files and port. */
  restart(whileDown?: () => Promise<unknown>): Promise<void>;
  stop(): Promise<void>;
}

/** The products that tests can start here. Only long runs include MySQL, because it has to be downloaded. */
export function listProducts(): { product: Product; isSkipped: boolean }[] {
  return [
    { product: 'MariaDB', isSkipped: !installed('mariadbd') },
    { product: 'MySQL', isSkipped: !process.env.HOLDFAST_TEST_LONG },
    { product: 'MongoDB', isSkipped: !installed('mongod') },
  ];
}

export async function startLockDatabase(product: Product): Promise<LockDatabase> {
  let server = await (product === 'MongoDB' ? startMongo({ hasLogin: true }) : startMysql(product));
  let databases = 0;
  return {
    store: product === 'MongoDB' ? 'mongodb' : 'mysql',
    get server() {
      return server;
    },
    async createDatabase() {
      const name = `shop${++databases}`;
      if ('rootUrl' in server) {
        await using root = new MongoClient(server.rootUrl);
        await root.db(name).command({ createUser: 'app', pwd: 'app', roles: ['readWrite'] });
        return server.url.replace('/test', `/${name}`);
      }
      const root = await createConnection({ uri: server.url, multipleStatements: true });
      const create = `create database ${name}; grant all on ${name}.* to shop@'127.0.0.1'`;
      await root.query(create).finally(() => root.end());
      return server.userUrl.replace(/test$/, name);
    },
    async restart(whileDown) {
      await server.kill();
      await whileDown?.();
      server = await server.restart();
    },
    stop: () => server.stop(),
  };
}
