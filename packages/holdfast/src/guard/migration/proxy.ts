/**
 * The local proxy between a migration tool and its database. For each connection, it logs in with
 * `pg`, checks the fencing token and records the server process, and only then pipes the two
 * sockets together.
 */

import { createHash, randomBytes, timingSafeEqual } from 'node:crypto';
import { once } from 'node:events';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { errorMessage, HoldfastError, invalidArgument } from '../../model/errors.ts';
import {
  type Database,
  execute,
  type MigrationConnection,
  openConnection,
  withConnection,
} from './database.ts';
import { readGreeting, rejection, welcome } from './greeting.ts';
import { acceptBackend, type Migrator } from './mark.ts';

export class MigrationProxy implements Disposable {
  /** Stops other users on this machine from using the proxy. */
  readonly password: string = randomBytes(16).toString('hex');
  readonly #database: Database;
  readonly #migrator: Migrator;
  readonly #onRejected: ((error: HoldfastError) => void) | undefined;
  readonly #server = createServer({ noDelay: true }, (socket) => void this.#accept(socket));
  readonly #sockets = new Set<Socket>();
  /** Each promise resolves when the database has closed the connection. */
  readonly #connections = new Map<MigrationConnection, Promise<void>>();
  #wasUsed = false;

  constructor(database: Database, migrator: Migrator, onRejected?: (error: HoldfastError) => void) {
    this.#database = database;
    this.#migrator = migrator;
    this.#onRejected = onRejected;
  }

  /** Returns the port. */
  async listen(): Promise<number> {
    await once(this.#server.listen(0, '127.0.0.1'), 'listening');
    return (this.#server.address() as AddressInfo).port;
  }

  get wasUsed(): boolean {
    return this.#wasUsed;
  }

  /** Disconnects the tool, and waits for any statements that it left running. */
  async finish(): Promise<void> {
    this.#disconnectTool();
    await Promise.all(this.#connections.values());
  }

  [Symbol.dispose](): void {
    this.#disconnectTool();
    for (const { client } of this.#connections.keys()) client.connection.stream.destroy();
  }

  #disconnectTool(): void {
    this.#server.close();
    for (const socket of this.#sockets) socket.destroy();
  }

  async #accept(socket: Socket): Promise<void> {
    const closed = new AbortController();
    this.#sockets.add(socket);
    socket
      .on('error', () => {})
      .once('close', () => {
        this.#sockets.delete(socket);
        closed.abort();
      });
    try {
      const greeting = await readGreeting(socket, closed.signal);
      if (greeting.type === 'cancel') await this.#cancel(greeting.pid, greeting.secret);
      else if (isSame(greeting.password, this.password))
        await this.#serve(socket, greeting.parameters);
      else
        throw invalidArgument(
          'Wrong password for the migration proxy. Configure your tool to read the whole database URL from the environment.',
        );
      socket.end();
    } catch (error) {
      if (HoldfastError.is(error)) this.#onRejected?.(error);
      socket.end(rejection(errorMessage(error)));
    }
  }

  async #serve(socket: Socket, parameters: Readonly<Record<string, string>>): Promise<void> {
    const { user, database = user, options, ...settings } = parameters;
    const connection = await openConnection(this.#database, options);
    const { client } = connection;
    try {
      if (user !== client.user || database !== client.database) {
        throw invalidArgument(
          `This migration is for the database "${client.database}" and the user "${client.user}". To use a different URL, pass --env NAME.`,
        );
      }
      await acceptBackend(connection, this.#migrator);
      for (const setting of Object.entries(settings))
        await client.query('select pg_catalog.set_config($1, $2, false)', setting);
      if (socket.destroyed) return;
      this.#wasUsed = true;
      const ended = join(socket, connection);
      this.#connections.set(connection, ended);
      await ended;
    } finally {
      this.#connections.delete(connection);
      await client.end();
    }
  }

  async #cancel(pid: number, secret: number): Promise<void> {
    const found = [...this.#connections.keys()].find(
      ({ client }) => client.processID === pid && client.secretKey === secret,
    );
    if (!found) return;
    await withConnection(this.#database, ({ client }) =>
      execute(client, `set local role none; select pg_cancel_backend(${found.backend.pid})`),
    );
  }
}

/**
 * Takes an idle connection's socket over from `pg` and pipes it to the tool. Resolves when the
 * database closes it.
 */
function join(tool: Socket, connection: MigrationConnection): Promise<void> {
  const server = connection.client.connection.stream.removeAllListeners('data');
  tool.write(welcome(connection));
  server.pipe(tool, { end: false }).pipe(server);
  tool.once('close', () => server.unpipe(tool).resume().end());
  return new Promise((resolve) => server.once('close', resolve));
}

function isSame(one: string, other: string): boolean {
  const digest = (text: string): Buffer => createHash('sha256').update(text).digest();
  return timingSafeEqual(digest(one), digest(other));
}
