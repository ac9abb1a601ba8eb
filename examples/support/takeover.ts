/**
 * Processes that share an engine, for examples in which one of them is paused. Each process is a client of its own within this
 * one, so that an example takes moments, and no time passes while a lease expires.
 */
import type { Context } from '../../scripts/experiment.ts';
import { type Client, connect, type Grant, openEngine } from '../../src/index.ts';

export interface Processes<N extends string> {
  readonly clients: Readonly<Record<N, Client>>;
  /** What the others see when the holder is paused for longer than its lease lasts. */
  expire(grant: Pick<Grant, 'session'>): Promise<unknown>;
}

export async function startProcesses<N extends string>(
  context: Context,
  ...names: readonly N[]
): Promise<Processes<N>> {
  const engine = await openEngine('memory:');
  context.cleanup(() => engine.close());
  const clients = {} as Record<N, Client>;
  for (const name of names) {
    const client = await connect(engine, { holder: name, log: () => {} });
    context.cleanup(() => client.close());
    clients[name] = client;
  }
  return { clients, expire: ({ session }) => engine.end(session.id) };
}
