// Adds a name to a report. The URL lists several lock servers, and the client fails over between them.
import { connect } from 'holdfast';
import { guardFiles } from 'holdfast/guard/file';

const { LOCK_SERVERS = 'etcd://127.0.0.1:2391,127.0.0.1:2392' } = process.env;
const name = process.argv[2] ?? 'anna';

await using locks = await connect(LOCK_SERVERS, { ttl: '5s', holder: name });
await using shared = await guardFiles('./shared', { locks, lock: 'files/{name}' });

await shared.withLock('files/report', async (files, { token }) => {
  console.log(`has token ${token}`);
  const report = (await files.read('report.txt')) ?? '';
  await files.write('report.txt', `${report}${name}\n`);
});
console.log('has signed the report');
