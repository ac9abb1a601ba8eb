/**
 * Runs the etcd cluster from the `majority-quorum` example for `quorum.ts`. It needs its own process,
 * because that cluster only stops when its process exits. The commands on standard input are `split`
 * and `heal`.
 */
import { createInterface } from 'node:readline';
import {
  findLeader,
  startCluster,
  urlOf,
} from '../../../../../examples/majority-quorum/cluster.ts';

const cluster = await startCluster();
const leader = await findLeader(cluster.members);
const followers = cluster.members.filter((member) => member !== leader);
console.log(`minority ${urlOf([leader])} majority ${urlOf(followers)}`);

for await (const command of createInterface({ input: process.stdin })) {
  if (command === 'split') cluster.isolate(leader);
  else cluster.heal();
  console.log(`${command} done`);
}
process.exit();
