/**
 * Validates the client passed to an integration. Otherwise, a missing `await` wouldn't fail until
 * the first lock.
 */
import type { LockClient } from '../client/client.ts';
import { invalidArgument } from '../model/errors.ts';

export function checkClient(locks: LockClient): void {
  if (!locks?.context)
    throw invalidArgument('Expected a lock client. Pass the result of `await connect(url)`.');
}
