/**
 * The fixture for one case. Each case gets unique lock names and a unique seat, so several clients
 * can share a server.
 */
import assert from 'node:assert/strict';
import { eventually } from '#support/waiting.ts';
import type {
  Holdfast,
  HoldfastOptions,
  LockClient,
} from '../../../packages/holdfast/src/index.ts';
import type { DatabaseClient, Feature, Server } from './pair.ts';

export type Guard = Holdfast<unknown>;

export interface Scene {
  /** A guard with default options, on a pool of `POOL_SIZE`. */
  readonly holdfast: Guard;
  readonly locks: LockClient;
  readonly client: DatabaseClient;
  readonly tracksChanges: boolean;
  readonly canJoin: boolean;
  readonly server: Server;
  /** The URL of the lock backend. */
  readonly locksUrl: string;
  /** Lock names, in sorted order. `a` is also the name of the seat. */
  readonly a: string;
  readonly b: string;
  readonly c: string;
  /** Returns a transaction callback that sells the seat to `customer`. */
  selling(customer: string): (tx: unknown) => unknown;
  sell(tx: unknown, customer: string): unknown;
  expectSales(...customers: string[]): Promise<void>;
  /** Emulates another process, with its own pool and lock client. */
  readonly other: Pick<Scene, 'holdfast' | 'locks' | 'selling'>;
  /** Opens another guard on the same client, and closes it when the case finishes. */
  open(options: HoldfastOptions): Promise<Guard>;
}

export interface Case {
  readonly name: string;
  readonly needs: readonly Feature[];
  run(scene: Scene): Promise<void>;
}

/**
 * Enough for two concurrent transactions, the spare connection, and the connection that a worker
 * keeps if the client hides its settings.
 */
export const POOL_SIZE = 4;
export const FAILURE = new Error('The callback failed.');
export const YEARLY = '0 0 1 1 *';
/**
 * A wait that's long enough for a slow machine, but shorter than `DatabaseClient.sleep` and the
 * servers' own timeouts.
 */
export const SOON = { waitTimeout: '30s' } as const;

export function nothing(): void {}

export function cases(needs: readonly Feature[], byName: Record<string, Case['run']>): Case[] {
  return Object.entries(byName).map(([name, run]) => ({ name, needs, run }));
}

export function fails(call: Promise<unknown>, code: string, outcome = 'rejected'): Promise<void> {
  return assert.rejects(call, { code, outcome });
}

export async function isFree(locks: LockClient, name: string): Promise<boolean> {
  return (await locks.inspect(name)).holders.length === 0;
}

export async function waitForQueue(locks: LockClient, name: string, length: number): Promise<void> {
  const isLongEnough = async () => (await locks.inspect(name)).waiters.length >= length;
  await eventually(isLongEnough, `${length} waiters`);
}

/**
 * Starts a call and waits for its callback to reach `stay`. Returns a function that resumes the
 * callback and returns the call's outcome.
 */
export async function stayInside<T>(
  call: (stay: () => Promise<void>) => Promise<T>,
): Promise<() => Promise<T>> {
  const [entered, wake] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const outcome = call(() => {
    entered.resolve();
    return wake.promise;
  });
  await Promise.race([outcome, entered.promise]);
  return () => {
    wake.resolve();
    return outcome;
  };
}
