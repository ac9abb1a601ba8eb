/**
 * A lock service for files: three servers on one etcd cluster, each of which grants locks. Servers fail in the middle of a grant.
 *
 * First, a server is killed after etcd has stored Anna's claim, and before she gets the answer. Her client repeats the request at
 * the next server. The request has an id, so the server finds the claim and gives the same grant. A client without such ids makes
 * a second claim, behind its own first one.
 *
 * Then a server is stopped while its answer to Ben is on the way. Ben's lease is no longer renewed. When it has expired, Cleo gets
 * the lock from the third server, and writes. Then Ben gets his answer: the lock is his. The files have seen a newer token.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Context, Results, Story } from '../scripts/experiment.ts';
import { guardFiles } from '../src/guard/file/index.ts';
import { type Client, connect } from '../src/index.ts';
import { type EtcdCluster, startEtcdCluster } from '../test/support/servers/etcd.ts';
import type { Serving } from '../test/support/servers/holdfast.ts';
import { eventually } from '../test/support/waiting.ts';
import { startCuttableProxy } from './support/partition.ts';
import { startServer } from './support/server.ts';
import { outcomeOf, TTL_MS } from './support/worker.ts';

interface Service {
  readonly cluster: EtcdCluster;
  /** The servers of Ben and Cleo. */
  readonly servers: readonly [Serving, Serving];
  /** Counts the claims on a lock, in the order of the answers of Ben's server. */
  countClaims(lock: string): Promise<number>;
}

export const story: Story = {
  about:
    'lock servers are killed and stopped in the middle of a grant: the files keep the newest report',
  needs: { etcd: 'etcd-server' },
  async run(context) {
    const cluster = await startEtcdCluster();
    context.cleanup(() => cluster.stop());
    const url = `etcd://${cluster.urls.map((one) => new URL(one).host).join()}`;
    const servers = [await startServer(context, url), await startServer(context, url)] as const;
    const reader = await connectTo(context, 'reader', servers[0]);
    const countClaims = (lock: string): Promise<number> => claimsOn(reader, lock);
    const service: Service = { cluster, servers, countClaims };
    const results = await runOnce(context, service, true);
    const control = await runOnce(context, service, false);
    const ok =
      results['claims of one request'] === 1 && results['the report in the end'] === 'cleo';
    const broke =
      control['claims of one request'] === 2 && control['the report in the end'] === 'ben';
    return { ok: ok && broke, results, control };
  },
};

async function runOnce(context: Context, service: Service, guarded: boolean): Promise<Results> {
  context.log(guarded ? 'With request ids, and a guard at the files:' : '\nWithout them:');
  return {
    'claims of one request': await killDuringGrant(context, service, guarded),
    'the report in the end': await stopDuringGrant(context, service, guarded),
  };
}

/** Returns the number of claims that Anna's request has made in the end. */
async function killDuringGrant(
  context: Context,
  { cluster, servers: [next], countClaims }: Service,
  hasIds: boolean,
): Promise<number> {
  const lock = hasIds ? 'accounts' : 'accounts-without-ids';
  const network = await startCuttableProxy(context, Number(new URL(cluster.urls[0]!).port));
  const first = await startServer(context, `etcd://127.0.0.1:${network.port}`);
  const ask = hasIds
    ? await askWithId(context, lock, first, next)
    : await askWithoutId(context, lock, first, next);
  // etcd executes the request of the server, which does not get the answer.
  network.cutAnswers();
  const answer = ask();
  await eventually(async () => (await countClaims(lock)) === 1, 'the claim');
  first.child.kill('SIGKILL');
  context.log('  etcd has stored the claim of anna; her server is killed before it answers');
  context.log(`  her client repeats the request at the next server: ${await answer}`);
  const claims = await countClaims(lock);
  context.log(`  claims of her request: ${claims}`);
  return claims;
}

type Ask = () => Promise<string>;

async function askWithId(context: Context, lock: string, ...servers: Serving[]): Promise<Ask> {
  const anna = await connectTo(context, 'anna', ...servers);
  // Opens her session, so that the claim is her next request.
  await anna.lock(`${lock}-before`).acquire();
  return async () => {
    const { token } = await anna.lock(lock).acquire();
    return `the lock is hers, with the token ${token}`;
  };
}

/** As a client that starts again from the beginning. */
async function askWithoutId(context: Context, lock: string, ...servers: Serving[]): Promise<Ask> {
  const [first, next] = servers.map(({ port }) => port);
  const name = btoa(lock);
  const lease = await grantLease(first!);
  return async () => {
    await post(first!, 'lock/lock', { name, lease }).catch(() => {});
    post(next!, 'lock/lock', { name, lease: await grantLease(next!) }).catch(() => {});
    const observer = await connectTo(context, 'observer', servers[1]!);
    await eventually(async () => (await claimsOn(observer, lock)) === 2, 'the second claim');
    return 'she waits behind her own first claim';
  };
}

/** Returns the name in the report after all writes. */
async function stopDuringGrant(
  context: Context,
  { servers: [bens, cleos], countClaims }: Service,
  guarded: boolean,
): Promise<string> {
  const lock = guarded ? 'report' : 'report-without-guard';
  const folder = join(context.scratch, lock);
  const files = await guardFiles(folder, { lock });
  context.cleanup(() => files.close());
  const network = await startCuttableProxy(context, bens.port);
  const ben = network.port;
  const lease = await grantLease(ben);
  network.cutAnswers();
  const answer = post(ben, 'lock/lock', { name: btoa(lock), lease });
  await eventually(async () => (await countClaims(lock)) === 1, 'the claim');
  // The server has received the answer of etcd before this one.
  await countClaims(lock);
  bens.child.kill('SIGSTOP');
  context.log('  ben gets the lock; his server is stopped while the answer is on the way');

  const cleo = await connectTo(context, 'cleo', cleos);
  const startMs = performance.now();
  const grant = await cleo.lock(lock).acquire();
  const seconds = ((performance.now() - startMs) / 1_000).toFixed(1);
  context.log(
    `  1. lease waited out: cleo asks another server, and gets the lock after ${seconds} s`,
  );
  await files.enter(grant, (dir) => dir.write('report', 'cleo'));
  context.log(`  2. new epoch: cleo writes with the token ${grant.token}`);

  bens.child.kill('SIGCONT');
  network.heal();
  const { header } = await answer;
  const token = Number(header.revision);
  const late = await outcomeOf(() =>
    guarded
      ? files.enter({ lock, token }, (dir) => dir.write('report', 'ben'))
      : writeFileSync(join(folder, 'report'), 'ben'),
  );
  const fence = guarded ? 'fence' : 'no fence';
  context.log(`  3. ${fence}: ben gets his answer, and writes with the token ${token}: ${late}`);
  const claims = await countClaims(lock);
  context.log(`  4. duplicate removed: ben's claim ended with his lease; claims left: ${claims}`);
  await grant.release();
  return readFileSync(join(folder, 'report'), 'utf8');
}

async function claimsOn(hf: Client, lock: string): Promise<number> {
  const { holders, waiters } = await hf.lock(lock).inspect();
  return holders.length + waiters.length;
}

async function connectTo(context: Context, holder: string, ...servers: Serving[]): Promise<Client> {
  const hosts = servers.map(({ port }) => `127.0.0.1:${port}`);
  const client = await connect(`etcd://${hosts}`, { holder, ttl: TTL_MS, log: () => {} });
  context.cleanup(() => client.close());
  return client;
}

interface Answer {
  readonly ID: string;
  readonly header: { readonly revision: string };
}

/** A plain client of etcd's JSON gateway. */
async function post(port: number, path: string, request: object): Promise<Answer> {
  const response = await fetch(`http://127.0.0.1:${port}/v3/${path}`, {
    method: 'POST',
    body: JSON.stringify(request),
  });
  if (!response.ok) throw new Error(await response.text());
  return (await response.json()) as Answer;
}

async function grantLease(port: number): Promise<string> {
  return (await post(port, 'lease/grant', { TTL: TTL_MS / 1_000 })).ID;
}
