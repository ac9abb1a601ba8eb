/** An HTTP provider that rotates the token of a login. It is strict: a second refresh ends the login, unless it repeats the key. */
import { randomUUID } from 'node:crypto';
import { createServer } from 'node:http';
import type { Context } from '../../../scripts/experiment.ts';
import { listen } from '../../support/listening.ts';

export interface Login {
  readonly token: string;
  readonly key: unknown;
  calls: number;
  /** The calls that no idempotency key has marked as repeated. */
  effects: number;
}

export interface Provider {
  readonly url: string;
  readonly logins: ReadonlyMap<string, Login>;
  /** The next response for each of these logins is lost after its effect. */
  readonly losing: Set<string>;
}

export async function startProvider(context: Context): Promise<Provider> {
  const logins = new Map<string, Login>();
  const losing = new Set<string>();
  const server = createServer((request, response) => {
    const id = request.url!.slice(1);
    const key = request.headers['idempotency-key'];
    const login = logins.get(id) ?? { token: randomUUID(), key, calls: 0, effects: 0 };
    logins.set(id, login);
    if (login.calls++ === 0 || !key || key !== login.key) login.effects++;
    // A connection that expires during a pause would add a fault that is not planned.
    response.setHeader('connection', 'close');
    if (losing.delete(id)) response.destroy();
    else if (login.effects > 1) response.writeHead(401).end('the login has ended');
    else response.end(login.token);
  });
  return { url: await listen(context, server), logins, losing };
}
