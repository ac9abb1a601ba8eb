// Adds a name to a report. The URL lists every etcd member, and the client fails over between them.
import { connect } from 'holdfast';
import { guardFiles } from 'holdfast/guard/file';

const { HOLDFAST_URL = 'etcd://127.0.0.1:2379' } = process.env;
const name = process.argv[2] ?? 'anna';

await using locks = await connect(HOLDFAST_URL, { ttl: '8s', holder: name });
await using shared = await guardFiles('./shared', { locks, lock: 'files/{name}' });

function sign(): Promise<void> {
  return shared.withLock(
    'files/report',
    async (files, { token }) => {
      console.log(`has token ${token}`);
      const report = (await files.read('report.txt')) ?? '';
      await files.write('report.txt', `${report}${name}\n`);
    },
    { onWait: () => console.log('is waiting in line') },
  );
}

await sign();
console.log('has signed the report');
