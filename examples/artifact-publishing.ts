/**
 * Two laptops publish releases under the lock "release". A release consists of three packages that belong
 * together. The first laptop sleeps after its first package. The second one gets the lock and publishes
 * the next release. Then the first laptop wakes up, and its program uploads the second package.
 *
 * The registry does not know the locks and cannot be changed. The guard is a proxy before it, and all
 * uploads go through this proxy.
 */
import { createServer } from 'node:http';
import { join } from 'node:path';
import type { Context, Results, Story } from '../scripts/experiment.ts';
import { guardedService, guardProxy } from '../src/guard/http/index.ts';
import type { Grant } from '../src/index.ts';
import { listen } from '../test/support/listening.ts';
import { pausingFetch } from './support/pausing-fetch.ts';
import {
  isWorker,
  openAuthority,
  outcomeOf,
  overtake,
  runWorker,
  Worker,
} from './support/worker.ts';

const PACKAGES = ['server', 'client', 'docs'] as const;

export const story: Story = {
  about: 'a laptop sleeps in the middle of a release: one release, or a mixture of two',
  async run(context) {
    const authority = await openAuthority(context);
    const laptops = await Worker.startAll(
      context,
      import.meta.url,
      authority,
      'laptop-1',
      'laptop-2',
    );
    const results = await runOnce(context, laptops, true);
    const control = await runOnce(context, laptops, false);
    const ok = results['releases mixed'] === 1 && results['late uploads refused'] === 1;
    return { ok: ok && control['releases mixed'] === 2, results, control };
  },
};

type Laptops = Readonly<Record<'laptop-1' | 'laptop-2', Worker>>;

async function runOnce(context: Context, laptops: Laptops, guarded: boolean): Promise<Results> {
  context.log(guarded ? 'Uploads go through the guard:' : '\nUploads go straight to the registry:');
  const registry = await startRegistry(context);
  const to = guarded ? await startGuard(context, registry.url) : registry.url;
  const { 'laptop-1': sleeper, 'laptop-2': colleague } = laptops;
  const details = { to, guarded };
  const { refused } = await overtake(context, sleeper, colleague, 'publish', details);
  const latest = PACKAGES.map((name) => registry.latest.get(name) ?? 'none');
  context.log(
    `  newest packages: ${PACKAGES.map((name, i) => `${name} of ${latest[i]}`).join(', ')}`,
  );
  const withoutToken = await fetch(`${to}/docs`, { method: 'PUT', body: 'unknown' });
  return {
    'releases mixed': new Set(latest).size,
    'late uploads refused': refused ? 1 : 0,
    'an upload without a token': withoutToken.ok ? 'taken' : `refused (${withoutToken.status})`,
  };
}

/** A registry that keeps the newest upload of each package. */
async function startRegistry(context: Context) {
  const latest = new Map<string, string>();
  const server = createServer(async (request, response) => {
    let body = '';
    for await (const chunk of request) body += chunk;
    if (request.method === 'PUT') latest.set(request.url!.slice(1), body);
    response.writeHead(request.method === 'PUT' ? 201 : 405).end();
  });
  return { url: await listen(context, server), latest };
}

async function startGuard(context: Context, upstream: string): Promise<string> {
  const marks = join(context.scratch, 'marks');
  // The whole registry is one resource, because a release is all of its packages.
  const proxy = await guardProxy(upstream, { marks, resource: 'release' });
  context.cleanup(() => proxy.close());
  return await listen(context, proxy.server);
}

if (isWorker) {
  await runWorker({
    publish: async ({ hf, name, pause }, { to, guarded, pause: pauses }) => {
      let token = 0;
      const send = pausingFetch(String(to), () => pauses && pause({ token }));
      const release = async (fetch: typeof send, grant: Grant): Promise<void> => {
        token = grant.token;
        for (const artifact of PACKAGES) {
          const response = await fetch(`/${artifact}`, { method: 'PUT', body: name });
          if (!response.ok) throw new Error(`the registry answered ${response.status}`);
        }
      };
      const registry = await guardedService(String(to), { hf, fetch: send });
      const verdict = await outcomeOf(async () => {
        if (guarded) return await registry.withLock('release', release);
        await using grant = await hf.lock('release').acquire();
        await release(send, grant);
      });
      return { token, verdict };
    },
  });
}
