/** Checks the client that an integration gets. A missing `await` would otherwise fail only at the first lock. */
import type { Client } from '../client/client.ts';
import { invalidArgument } from '../model/errors.ts';

export function checkClient(hf: Client): void {
  if (!hf?.context)
    throw invalidArgument('expected a client: pass the result of `await connect(url)`');
}
