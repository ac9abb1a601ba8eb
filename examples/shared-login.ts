/**
 * Three processes share one OAuth login. The provider replaces the refresh token at each use, so they refresh under a lock, and
 * store the new token in a file. One process is paused when it has the new token, but has not stored it. The next process refreshes
 * with the old token, which the provider accepts once more, because answers get lost. It stores the newest token. Then the first
 * process resumes, and stores its own one, which is void by then.
 *
 * A void token may have been stolen. So when a process uses it, the provider ends the login, and a person has to log in again.
 */

import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Context, Results, Story } from '../scripts/experiment.ts';
import { type Files, guardFiles } from '../src/guard/file/index.ts';
import type { Client, Grant } from '../src/index.ts';
import { plainFiles } from './support/plain-files.ts';
import { startProcesses } from './support/takeover.ts';
import { outcomeOf, underLock } from './support/worker.ts';

const FILE = 'refresh-token';

export const story: Story = {
  about: 'processes that share one OAuth login: they stay logged in, or have to log in again',
  async run(context) {
    const results = await runOnce(context, true);
    const control = await runOnce(context, false);
    const ok = results['still logged in'] === true && control['still logged in'] === false;
    return { ok, results, control };
  },
};

class Provider {
  #count = 1;
  /** The newest token, and the one that it has replaced. */
  #valid: readonly number[] = [1];

  /** Returns `undefined` if the login has ended. */
  refresh(token: number): number | undefined {
    this.#valid = this.#valid.includes(token) ? [token, ++this.#count] : [];
    return this.#valid[1];
  }
}

async function runOnce(context: Context, guarded: boolean): Promise<Results> {
  context.log(guarded ? 'With a guard at the file:' : '\nWith a plain file:');
  const { clients, expire } = await startProcesses(context, 'web', 'worker', 'mailer');
  const folder = join(context.scratch, guarded ? 'guarded' : 'plain');
  mkdirSync(folder);
  writeFileSync(join(folder, FILE), '1');
  const provider = new Provider();

  const refresh = async (hf: Client, pause?: (grant: Grant) => Promise<void>): Promise<boolean> => {
    const renew = async (dir: Pick<Files, 'read' | 'write'>, grant: Grant): Promise<boolean> => {
      const old = Number(await dir.read(FILE));
      const token = provider.refresh(old);
      if (token === undefined) {
        context.log(`  ${hf.identity.holder} shows token ${old}, and the provider ends the login`);
        return false;
      }
      await pause?.(grant);
      const verdict = await outcomeOf(() => dir.write(FILE, String(token)));
      context.log(
        `  ${hf.identity.holder} gets token ${token} for ${old}, and stores it: ${verdict}`,
      );
      return true;
    };
    if (!guarded) return await underLock(hf, 'login', (grant) => renew(plainFiles(folder), grant));
    await using files = await guardFiles(folder, { hf, lock: 'login' });
    return await files.withLock('login', renew);
  };
  await refresh(clients.web, async (grant) => {
    context.log('  web is paused before it stores the new token');
    await expire(grant);
    await refresh(clients.worker);
  });
  return { 'still logged in': await refresh(clients.mailer) };
}
