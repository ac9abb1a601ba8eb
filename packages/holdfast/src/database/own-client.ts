/** The client of a guard that was opened without one. */
import { Client, checkClientOptions, connect } from '../client/client.ts';
import { OnDemandEngine } from '../engine/on-demand.ts';
import { type EngineTarget, openEngine } from '../engine/open.ts';
import { toPool } from '../postgres/driver.ts';
import type { DialectSource } from './database.ts';
import { type DatabaseGuardOptions, pickClientOptions } from './options.ts';

/** Without `locks`, the engine is in the guarded database if it can be, and connects when it is first used. */
export async function openOwnClient(
  { reveal }: DialectSource,
  given: DatabaseGuardOptions,
): Promise<Client | undefined> {
  const { locks, clock, tracer, engine } = given;
  const options = { ...pickClientOptions(given), clock, tracer };
  if (locks !== undefined) return await connect(locks as EngineTarget, options);
  checkClientOptions(options);
  if (!reveal) return undefined;
  // The engine only copies how the pool connects.
  const open = async () => await openEngine(await toPool(await reveal()), { clock, ...engine });
  const onDemand = new OnDemandEngine({ name: 'postgres', allowsPermanentRecords: true }, open);
  return new Client(onDemand, options, { ownsEngine: true });
}
