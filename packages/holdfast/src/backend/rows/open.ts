/** Opens a lock backend on a `RowStore`. MySQL and MongoDB share these options. */
import type { Clock } from '../../base/clock.ts';
import { systemClock, systemRandom } from '../../base/node/system.ts';
import type { Random } from '../../base/random.ts';
import type { OptionNames } from '../../model/options.ts';
import type { Backend, OnRetry } from '../contract.ts';
import { DatabaseBackend } from '../database/backend.ts';
import { makeFirstContact } from '../database/first-contact.ts';
import { RowDatabase } from './database.ts';
import type { RowStore } from './store.ts';

/** Options for keeping locks in MySQL, MariaDB, or MongoDB. @beta */
export interface RowOptions {
  /**
   * Whether to create `holdfast_locks` automatically. If false, a database that has never stored
   * locks throws `not-found`.
   * @default true
   */
  readonly create?: boolean | undefined;
  /** Cancels opening the backend. */
  readonly signal?: AbortSignal | undefined;
  /** @internal */
  readonly clock?: Clock | undefined;
  /** @internal */
  readonly random?: Random | undefined;
}

export const URL_OPTIONS: OptionNames<RowOptions> = {
  create: 'boolean',
  signal: true,
  clock: true,
  random: true,
};

export async function openRows(
  store: RowStore,
  options: RowOptions,
  onRetry?: OnRetry,
): Promise<Backend> {
  const { create = true, clock = systemClock, random = systemRandom, signal } = options;
  const database = new RowDatabase(store, { clock, random });
  try {
    const open = () => database.open(create, signal);
    await makeFirstContact(open, { clock, random, signal, onRetry });
    return new DatabaseBackend(database);
  } catch (error) {
    database.close();
    throw error;
  }
}
