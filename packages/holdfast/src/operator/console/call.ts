/** A console API request and its permission check. */
import { scheduleKey } from '../../client/schedule/record.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Stores } from '../stores.ts';
import type { About } from './protocol.ts';

export const WAIT_MS = 10_000;

export interface ConsoleSource {
  /**
   * A Holdfast server creates a client for each request, using the namespace that the user entered.
   */
  storesFor(namespace: string): Stores;
  readonly about: Omit<About, 'namespace'>;
  /** Whether the user is allowed to modify this key. */
  mayChange(key: string, request: Request): boolean | Promise<boolean>;
}

export interface Call {
  readonly source: ConsoleSource;
  readonly request: Request;
  readonly stores: Stores;
  /** A schedule name, a job type, or a lock name including its namespace. */
  readonly name: string;
  readonly query: URLSearchParams;
  readonly signal: AbortSignal;
}

export type Route<T = unknown> = (call: Call) => T | Promise<T>;
export type ReadRoutes<Responses> = { readonly [Name in keyof Responses]: Route<Responses[Name]> };

export async function mayChange(
  { source, request, stores, name }: Call,
  isLock: boolean,
): Promise<boolean> {
  const key = isLock ? `${name}/` : scheduleKey(stores.namespace, name);
  return (await source.mayChange(key, request)) === true;
}

export async function requirePermission(call: Call, isLock = false): Promise<void> {
  if (!(await mayChange(call, isLock)))
    throw new HoldfastError('permission-denied', "You don't have permission to do this.");
}
