/** The stores that the console, the command and the metrics read: a backend, a guarded database, or both. */
import { abortable } from '../base/abort.ts';
import { abortAfter, type Clock } from '../base/clock.ts';
import type { LockClient } from '../client/client.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import type { JobOperations } from '../model/job-operations.ts';
import type { DatabaseWaitOptions } from '../model/jobs.ts';

/** The functions return `undefined` for a store that does not exist. They never create one. */
export interface Stores {
  readonly clock: Clock;
  readonly namespace: string;
  /** Names the backend for people, without credentials. */
  readonly backendName: string | undefined;
  findClient(): Promise<LockClient | undefined>;
  findDatabase(): Promise<JobOperations | undefined>;
}

const storesOfClients = new WeakMap<object, Stores>();

/** Always returns the same object for a source. Errors: `invalid-argument`. */
export function findStores(source: LockClient | JobOperations): Stores {
  // A database guard supplies its own, because only it knows whether its lock backend is installed.
  const known: Stores | undefined = Object(source).stores ?? storesOfClients.get(source);
  if (known) return known;
  const locks = source as LockClient;
  if (!locks?.context)
    throw invalidArgument('expected the client of `await connect(…)`, or a database guard');
  const stores: Stores = {
    clock: locks.context.clock,
    namespace: locks.context.namespace,
    backendName: locks.backend.properties.name,
    findClient: async () => locks,
    findDatabase: async () => undefined,
  };
  storesOfClients.set(locks, stores);
  return stores;
}

/** Limits a read of several steps, including the connection to its store. Errors: `unavailable`. */
export async function readWithin<T>(
  { clock }: Stores,
  waitMs: number,
  read: (limits: DatabaseWaitOptions) => Promise<T>,
): Promise<T> {
  const silent = new HoldfastError('unavailable', `no response within ${waitMs} ms`);
  const { signal, unlink } = abortAfter(clock, waitMs, silent);
  try {
    // The store gives up first, because its error has the reason.
    return await abortable(read({ waitTimeout: Math.ceil(0.9 * waitMs), signal }), signal);
  } finally {
    unlink();
  }
}
