// One customer's worker. Every customer uses the same lock name, but in a separate tenant.
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect } from 'holdfast';

const tenant = process.argv[2] ?? 'bakery';
const url = new URL(process.env.HOLDFAST_URL ?? 'etcd://127.0.0.1:2379');
url.username = `${tenant}/admin`;
url.password = readFileSync(`${tenant}.password`, 'utf8').trim();

await using locks = await connect(url.href);
await using grant = await locks.tryAcquire('import');
if (grant) {
  console.log(`holds "import" for ${tenant}; Ctrl-D releases it`);
  await once(process.stdin.resume(), 'end');
} else {
  console.log('finds "import" taken');
}
