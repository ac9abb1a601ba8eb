// Publishes a post and deletes it right away. The remote server is slow to store the post, so
// the Delete would overtake the Create if they didn't share an ordering key.
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { json } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { createFederation, generateCryptoKeyPair, MemoryKvStore } from '@fedify/fedify';
import { Create, Delete } from '@fedify/vocab';
import { createHoldfast } from 'holdfast/postgres';
import pg from 'pg';
import { HoldfastQueue } from './queue.ts';

// This stands in for another server in the fediverse.
const posts = new Set<string>();
let received = 0;
const remote = createServer(async (request, response) => {
  const { type, object } = (await json(request)) as { type: string; object: string };
  if (type === 'Create') {
    await sleep(3_000);
    posts.add(object);
  } else {
    posts.delete(object);
  }
  console.log(`the remote server applied ${type}`);
  response.writeHead(202, { connection: 'close' }).end();
  if (++received === 2) remote.close();
});
await once(remote.listen(0, '127.0.0.1'), 'listening');
const remoteUrl = `http://127.0.0.1:${(remote.address() as AddressInfo).port}`;

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
pool.on('error', (error) => console.error(error.message));
const holdfast = await createHoldfast(pool);
const federation = createFederation<void>({
  kv: new MemoryKvStore(),
  queue: new HoldfastQueue(holdfast),
  allowPrivateAddress: true, // only because the remote server runs on this machine
});

const actor = new URL('https://example.com/users/1');
const post = new URL(`/posts/${crypto.randomUUID()}`, actor);
const { privateKey } = await generateCryptoKeyPair('RSASSA-PKCS1-v1_5');
const sender = { keyId: new URL('#key', actor), privateKey };
const follower = { id: new URL('/users/2', remoteUrl), inboxId: new URL('/inbox', remoteUrl) };
const context = federation.createContext(new URL(actor.origin));

for (const Activity of [Create, Delete]) {
  const activity = new Activity({ id: new URL(`#${Activity.name}`, post), actor, object: post });
  await context.sendActivity(sender, follower, activity, { orderingKey: post.href });
}

await once(remote, 'close');
console.log(`deleted posts that are still visible: ${posts.size}`);
await holdfast.close({ drain: '10s' });
await pool.end();
