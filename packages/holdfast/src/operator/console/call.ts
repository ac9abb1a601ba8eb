/** A console API request and its permission check. */
import { HoldfastError } from '../../model/errors.ts';
import type { Stores } from '../stores.ts';
import type { About } from './protocol.ts';

export const WAIT_MS = 10_000;

export interface ConsoleSource {
  readonly stores: Stores;
  readonly about: Omit<About, 'namespace'>;
  /** Whether the user is allowed to perform actions. */
  mayChange(request: Request): boolean | Promise<boolean>;
}

export interface ConsoleCall {
  readonly source: ConsoleSource;
  readonly request: Request;
  readonly stores: Stores;
  /** A schedule name, a job type, or a lock name including its namespace. */
  readonly name: string;
  readonly query: URLSearchParams;
  readonly signal: AbortSignal;
}

export type Route<T = unknown> = (call: ConsoleCall) => T | Promise<T>;
export type ReadRoutes<Responses> = { readonly [Name in keyof Responses]: Route<Responses[Name]> };

export async function mayChange({ source, request }: ConsoleCall): Promise<boolean> {
  return (await source.mayChange(request)) === true;
}

export async function requirePermission(call: ConsoleCall): Promise<void> {
  if (!(await mayChange(call)))
    throw new HoldfastError('permission-denied', "You don't have permission to do this.");
}

/** Returns the query's `limit`, but never more than `max`, which is also the default. */
export function parseLimit({ query }: ConsoleCall, max: number): number {
  return Math.min(Number(query.get('limit') ?? max), max);
}
