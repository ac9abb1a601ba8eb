/**
 * Two purges reach a cache (Varnish) in the wrong order. A page is changed twice, and each change sends a
 * purge. The second purge arrives first, and readers get the newest page. Then the first purge arrives:
 * the cache drops the page and loads it again, from a replica of the origin that lags behind. Readers get
 * the old page until it expires in the cache.
 *
 * The cache agent keeps the token of the newest purge. It refuses the late purge, and it keeps older
 * versions out when the cache has lost the page by itself.
 */
import { createServer } from 'node:http';
import type { Context, Results, Story } from '../scripts/experiment.ts';
import { guardCache, varnishCache, varnishVcl } from '../src/guard/cache/index.ts';
import { connect } from '../src/index.ts';
import { listen } from '../test/support/listening.ts';
import { startVarnish } from '../test/support/servers/cache.ts';
import { openAuthority, outcomeOf } from './support/worker.ts';

const PAGE = '/page';
type Purge = (grant: string) => Promise<void>;

interface Change {
  readonly token: number;
  /** The grant as text. The purge shows it after the lock was released. */
  readonly grant: string;
}

export const story: Story = {
  about: 'two purges in the wrong order: readers get the newest page, or the old one for an hour',
  needs: { varnishd: 'varnish' },
  async run(context) {
    const authority = await openAuthority(context);
    const results = await runOnce(context, authority, true);
    const control = await runOnce(context, authority, false);
    const ok = results['went back in time'] === false && results['late purges refused'] === 1;
    return { ok: ok && control['went back in time'] === true, results, control };
  },
};

async function runOnce(context: Context, authority: string, guarded: boolean): Promise<Results> {
  context.log(guarded ? 'With the cache agent:' : '\nWithout the cache agent:');
  await using hf = await connect(authority, { holder: 'editor' });
  const origin = await startOrigin(context);
  const { url, purge, forget } = await startCache(context, origin, guarded);

  /** Changes the page under its lock. */
  const edit = (text: string): Promise<Change> =>
    hf.lock(`edit${PAGE}`).run(async (grant) => {
      origin.publish({ token: grant.token, text });
      return { token: grant.token, grant: String(grant) };
    });
  await edit('first edition');
  const readers = [await read(url)];
  const [earlier, later] = [await edit('second edition'), await edit('third edition')];
  context.log(
    `  readers have the ${readers[0]}; two changes follow, tokens ${earlier.token}, ${later.token}`,
  );

  const first = await outcomeOf(() => purge(later.grant));
  readers.push(await read(url));
  context.log(`  purge ${later.token} arrives first: ${first}; readers have the ${readers.at(-1)}`);

  origin.failOver();
  const late = await outcomeOf(() => purge(earlier.grant));
  readers.push(await read(url));
  context.log(`  the origin fails over to a replica that lags behind`);
  context.log(`  purge ${earlier.token} arrives late: ${late}; readers have the ${readers.at(-1)}`);

  await forget();
  readers.push(await read(url));
  context.log(`  the cache evicts the page; readers have: ${readers.at(-1)!.trim()}`);

  origin.catchUp();
  readers.push(await read(url));
  context.log(`  the replica has caught up; readers have the ${readers.at(-1)}`);
  return {
    'what readers have in the end': readers.at(-1)!,
    'went back in time': readers.at(-1) !== 'third edition',
    'late purges refused': late === 'done' ? 0 : 1,
  };
}

async function read(url: string): Promise<string> {
  return await (await fetch(url + PAGE)).text();
}

interface Version {
  readonly token: number;
  readonly text: string;
}

/** An origin and its replica, which is one change behind. */
async function startOrigin(context: Context) {
  const versions: Version[] = [];
  let behind = 0;
  const server = createServer((_request, response) => {
    const version = versions.at(-1 - behind);
    const headers = { 'holdfast-token': `${version?.token}`, 'cache-control': 'max-age=3600' };
    response.writeHead(version ? 200 : 404, version ? headers : {}).end(version?.text);
  });
  return {
    url: await listen(context, server),
    publish: (version: Version): unknown => versions.push(version),
    failOver: (): void => {
      behind = 1;
    },
    catchUp: (): void => {
      behind = 0;
    },
  };
}

/** Starts Varnish before the agent, or straight before the origin. */
async function startCache(
  context: Context,
  origin: { readonly url: string },
  guarded: boolean,
): Promise<{ readonly url: string; readonly purge: Purge; readonly forget: () => Promise<void> }> {
  const marks = `${context.scratch}/floors-${guarded}`;
  const caches: ReturnType<typeof varnishCache>[] = [];
  const agent = await guardCache(origin.url, { marks, lock: 'edit/{name}', caches });
  context.cleanup(() => agent.close());
  const server = createServer((request, response) => void agent.serve(request, response));
  const agentUrl = await listen(context, server);
  const { hostname: host, port } = new URL(guarded ? agentUrl : origin.url);
  const varnish = await startVarnish(varnishVcl({ host, port: Number(port) }));
  context.cleanup(() => varnish.stop());
  const cache = varnishCache(varnish.url);
  caches.push(cache);
  const forget = (): Promise<void> => cache.purge(PAGE);
  const purge: Purge = guarded ? (grant) => agent.purge(grant, PAGE) : forget;
  return { url: varnish.url, purge, forget };
}
