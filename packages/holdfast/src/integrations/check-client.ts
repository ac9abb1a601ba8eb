/** Checks the client that an integration gets. A missing `await` would otherwise fail only at the first lock. */
import type { LockClient } from '../client/client.ts';
import { invalidArgument } from '../model/errors.ts';

export function checkClient(locks: LockClient): void {
  if (!locks?.context)
    throw invalidArgument('expected a client: pass the result of `await connect(url)`');
}
