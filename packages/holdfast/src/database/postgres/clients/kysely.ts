/**
 * Runs a Kysely transaction. Kysely hides its `pg` client and doesn't listen for its errors, so the
 * process would crash if the database closed the connection. We catch those errors one level down,
 * on the protocol connection (the *wire*).
 */

import type { EventEmitter } from 'node:events';
import { classesOf, loadPg } from '../../../postgres/driver.ts';
import type { KyselyBridge } from '../../orms/bridge.ts';
import type { Foreign } from '../../orms/foreign.ts';
import { compile } from '../../orms/kysely.ts';
import { unsuitableClient } from '../errors.ts';
import type { Driver, ResultText, StatementGate } from '../gate.ts';
import { AutocommitSession } from './autocommit.ts';
import { runOnConnection } from './pg.ts';

/** The SQLSTATEs that a server sends just before it closes the connection: a termination, or the idle timeout. */
const TERMINATED = /^(57P|25P03)/;

export function kyselyDriver({
  provide,
  wrap,
  pool,
  poolSize,
  reveal,
  tracksChanges,
}: KyselyBridge): Driver {
  const wires = new WeakMap<object, EventEmitter>();
  const prepare = async (connection: Foreign) => {
    const execute = (sql: unknown) => connection.executeQuery(compile(sql));
    const wire = wires.get(connection) ?? (await findWire(execute));
    wires.set(connection, wire);
    return { execute, wire };
  };
  const borrow: Driver['borrow'] = (use) =>
    provide(async (connection: Foreign) => {
      const { execute, wire } = await prepare(connection);
      const session = new AutocommitSession(wire, (text) => readResult(wire, execute(text)));
      const stopListening = listen(wire, { loseConnection() {}, onNotice() {} });
      try {
        return await use(session.query);
      } finally {
        if (!session.isReusable)
          wire.emit('error', new Error('Holdfast discarded the connection.'));
        stopListening();
      }
    });
  const transact = (gate: StatementGate) =>
    provide(async (connection: Foreign) => {
      const { execute, wire } = await prepare(connection);
      const send = (text: string) =>
        gate.transaction.unlessAborted(readResult(wire, gate.running.add(execute(text))));
      const stopListening = listen(wire, gate);
      // Emitting an error makes the pool close the client.
      const discard = (cause: unknown): void => {
        gate.transaction.abort(cause);
        wire.emit('error', new Error('The rollback failed.', { cause }));
      };
      const checked = checkedConnection(connection, gate);
      await runOnConnection(gate, { send, checked, discard }, wrap).finally(stopListening);
    });
  // Plain Kysely hides its pool, so we fall back to our copy of `pg`. If the pool uses a different
  // copy, the startup check for `follow` fails.
  const findPg = async () => (reveal ? classesOf(await reveal()) : await loadPg());
  return { transact, borrow, pool, poolSize, reveal, tracksChanges, findPg };
}

/**
 * Reads the last value straight from the wire, because Kysely drops the rows of a multi-statement
 * query.
 */
async function readResult(wire: EventEmitter, running: Promise<unknown>): Promise<ResultText> {
  let result: ResultText;
  const onRow = ({ fields }: Foreign): void => {
    result = fields.at(-1);
  };
  wire.on('dataRow', onRow);
  await running.finally(() => wire.off('dataRow', onRow));
  return result;
}

/**
 * Gets the protocol connection by sending a fake query. `pg` passes the connection to any query
 * that has a `submit` method, as cursors do, and skips the query if `submit` returns an error. To a
 * logger, the fake query looks like a string.
 */
async function findWire(send: (sql: unknown) => Promise<unknown>): Promise<EventEmitter> {
  let wire: EventEmitter | undefined;
  const query: Foreign = Object('select 1');
  query.submit = (connection: EventEmitter): Error => {
    wire = connection;
    return new Error('there is nothing to send');
  };
  // Calling the callback clears the `query_timeout` timer.
  query.handleError = () => query.callback?.();
  await send(query);
  // If our fake query is still queued behind an earlier one, wait for it by sending a real query.
  if (!wire) await send('select 1');
  if (!wire) throw unsuitableClient("its connections don't come from pg");
  return wire;
}

/**
 * Wraps the wire's `emit`. A client that has no error listener throws from inside the wire event
 * that caused the error, so this is where we can catch it.
 */
function listen(
  wire: EventEmitter,
  { loseConnection, onNotice }: Pick<StatementGate, 'loseConnection' | 'onNotice'>,
): () => void {
  const { emit } = wire;
  wire.emit = (event, ...args) => {
    try {
      emit.call(wire, event, ...args);
      if (event === 'notice') onNotice(args[0]);
      // Don't wait for `end` after the server's last message, because `pg` already rejects every query.
      const isLastMessage = event === 'errorMessage' && TERMINATED.test(args[0].code);
      if (isLastMessage || event === 'error' || event === 'end')
        loseConnection(args[0] ?? new Error('the connection was closed'));
    } catch (error) {
      loseConnection(error);
    }
    return true;
  };
  return () => {
    wire.emit = emit;
  };
}

export function checkedConnection(connection: Foreign, gate: StatementGate): object {
  const check = ({ sql }: Foreign): void => {
    const rejection = gate.checkStatement(sql);
    if (rejection) throw rejection;
  };
  return {
    async executeQuery(query: Foreign, ...rest: unknown[]) {
      if (gate.isLibraryControl(query.sql)) return { rows: [] };
      check(query);
      return await gate.running.add(connection.executeQuery(query, ...rest));
    },
    async *streamQuery(query: Foreign, ...rest: unknown[]) {
      check(query);
      const ended = Promise.withResolvers<void>();
      gate.running.add(ended.promise).catch(() => {});
      try {
        yield* connection.streamQuery(query, ...rest);
      } finally {
        ended.resolve();
      }
    },
  };
}
