/** Starts MariaDB or MySQL in a temporary directory, with an empty `test` database. */
import { execFile } from 'node:child_process';
import { rmSync } from 'node:fs';
import { userInfo } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { createConnection } from 'mysql2/promise';
import { locate } from '../../../scripts/packages.mjs';
import { installProgram } from '../../experiments/support/conda.ts';
import { COMMAND_MS_MAX, type Daemon, freePort, freshDirectory, startDaemon } from './daemon.ts';

const CACHE = fileURLToPath(new URL('../../../.cache/runtimes', import.meta.url));
const SETUP = `create database if not exists test character set utf8mb4;
  create user if not exists shop@'127.0.0.1'; grant all on test.* to shop@'127.0.0.1'`;

export interface Mysql extends Daemon {
  /** `mysql://root@127.0.0.1:PORT/test` */
  readonly url: string;
  /**
   * The connection URL for the user `shop`, who only has privileges on the `test` database and
   * lacks `process` and `super`.
   */
  readonly userUrl: string;
  /** Restarts the server after `kill()`, with the same files and port. */
  restart(): Promise<Mysql>;
}

/** Installs MySQL into a separate folder on first use, because Debian's `mysqld` is MariaDB. */
export async function startMysql(
  product: 'MariaDB' | 'MySQL' = 'MariaDB',
  serverArgs: readonly string[] = [],
): Promise<Mysql> {
  const isMaria = product === 'MariaDB';
  const command = isMaria ? 'mariadbd' : installProgram(CACHE, 'mysql-server=9', 'mysqld');
  const directory = freshDirectory('mysql');
  const common = [
    '--no-defaults',
    `--user=${userInfo().username}`,
    `--datadir=${join(directory, 'data')}`,
    `--tmpdir=${directory}`,
    ...(isMaria
      ? ['--innodb-log-file-size=16M']
      : ['--loose-mysqlx=off', '--performance-schema=off']),
  ];
  const [installer, ...flags] = isMaria
    ? [locate('mariadb-install-db')!, '--auth-root-authentication-method=normal', '--skip-test-db']
    : [command, '--initialize-insecure'];
  const port = await freePort();
  const server = `mysql://root@127.0.0.1:${port}`;
  const args = [
    ...common,
    `--port=${port}`,
    '--bind-address=127.0.0.1',
    `--socket=${directory}/socket`,
    ...serverArgs,
  ];
  const ready = async (): Promise<boolean> => {
    const connection = await createConnection({ uri: server, multipleStatements: true });
    await connection.query(SETUP).finally(() => connection.end());
    return true;
  };
  const restart = async (): Promise<Mysql> => ({
    ...(await startDaemon({ command, args, port, directory, ready, stopSignal: 'SIGKILL' })),
    url: `${server}/test`,
    userUrl: `mysql://shop@127.0.0.1:${port}/test`,
    restart,
  });
  try {
    await promisify(execFile)(installer, [...common, ...flags], { timeout: COMMAND_MS_MAX });
    return await restart();
  } catch (error) {
    rmSync(directory, { recursive: true, force: true });
    throw error;
  }
}
