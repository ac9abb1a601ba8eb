// Cuts the leader of a three-member etcd cluster off from its peers while Alice holds a lock through it.
import { readFile } from 'node:fs/promises';
import { connect, HoldfastError } from 'holdfast';
import { guardFiles } from 'holdfast/guard/file';
import { findLeader, isLeader, startCluster, urlOf } from './cluster.ts';

const cluster = await startCluster();
const leader = await findLeader(cluster.members);
const followers = cluster.members.filter((member) => member !== leader);
console.log(`1. Three etcd members are running, and ${leader.name} is the Raft leader.`);

// Alice can only reach the leader, and Bob can only reach the other two members.
const alice = await connect(urlOf([leader]), { holder: 'alice', ttl: '5s', log: () => {} });
const bob = await connect(urlOf(followers), { holder: 'bob', ttl: '5s', log: () => {} });
const folder = process.env.ACCOUNT_DIRECTORY ?? `${cluster.directory}/account`;
const account = await guardFiles(folder, { locks: bob, lock: 'account' });
const write = (grant: string, balance: string) =>
  account.withFence(grant, (files) => files.write('balance', balance));

const aliceLock = await alice.acquire('account');
const aliceGrant = String(aliceLock); // how a grant travels in a request
await write(aliceGrant, '100');
console.log(`2. Alice gets the lock with token ${aliceLock.token} and writes a balance of 100.`);

cluster.isolate(leader);
console.log(`3. The network splits: ${leader.name} and Alice are now in the minority.`);

// Nobody holds this lock, so only the missing majority stands in Alice's way.
try {
  await alice.acquire('unused', { waitTimeout: '3s' });
  console.log('4. The minority grants Alice another lock.');
} catch (error) {
  if (!HoldfastError.is(error)) throw error;
  const state = (await isLeader(leader)) ? 'thinks it still leads' : 'has stepped down';
  console.log(
    `4. The minority can't grant a lock (${error.code}). ${leader.name} is up, and ${state}.`,
  );
}

const successor = await findLeader(followers);
console.log(`5. The majority elects ${successor.name}. Bob waits for Alice's lease to expire.`);
const bobLock = await bob.acquire('account', { waitTimeout: '1m' });
await write(String(bobLock), '150');
await bobLock.release();
console.log(`6. Bob gets the lock with token ${bobLock.token} and writes a balance of 150.`);

// Alice's client knows by now that she lost the lock, but it can't recall a request that was delayed.
try {
  await write(aliceGrant, '70');
  console.log("7. Alice's stale write of 70 is accepted.");
} catch (error) {
  if (!HoldfastError.is(error, 'stale-token')) throw error;
  console.log(`7. Alice's stale write of 70 is rejected: ${error.message}`);
}

cluster.heal();
const { token } = await alice.acquire('account', { waitTimeout: '1m' });
console.log(`8. The network heals, and Alice gets the lock again with token ${token}.`);
console.log(`The balance is ${await readFile(`${folder}/balance`, 'utf8')}.`);

await Promise.all([account.close(), alice.close(), bob.close()]);
process.exit(); // also stops the cluster
