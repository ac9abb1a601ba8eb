/** The client of a guard that was opened without one. */

import { OnDemandBackend } from '../backend/on-demand.ts';
import { type BackendTarget, openBackend } from '../backend/open.ts';
import { checkClientOptions, connect, LockClient } from '../client/client.ts';
import { toPool } from '../postgres/driver.ts';
import type { DialectSource } from './database.ts';
import { type HoldfastOptions, pickClientOptions } from './options.ts';

/** Without `locks`, the backend is in the guarded database if it can be, and connects when it is first used. */
export async function openOwnClient(
  { reveal }: DialectSource,
  given: HoldfastOptions,
): Promise<LockClient | undefined> {
  const { locks, clock, tracer, backend } = given;
  const options = { ...pickClientOptions(given), clock, tracer };
  if (locks !== undefined) return await connect(locks as BackendTarget, options);
  checkClientOptions(options);
  if (!reveal) return undefined;
  // The backend only copies how the pool connects.
  const open = async () => await openBackend(await toPool(await reveal()), { clock, ...backend });
  const onDemand = new OnDemandBackend({ name: 'postgres', allowsPermanentRecords: true }, open);
  return new LockClient(onDemand, options, { ownsBackend: true });
}
