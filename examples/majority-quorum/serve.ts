// Keeps a three-member etcd cluster running for the other examples that need a majority.
import { startCluster, urlOf } from './cluster.ts';

const { members, processes } = await startCluster();
console.log(`Three etcd members are running as processes ${processes.map(({ pid }) => pid).join(', ')}.
Run this in each terminal that uses them:

  export HOLDFAST_URL=${urlOf(members)}

Press Ctrl-C to stop the cluster and delete its data.`);
