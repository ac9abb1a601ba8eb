// Adds a name to a shared report. The locks are in PostgreSQL, at an address that follows the primary.
import { connect } from 'holdfast';
import { guardFiles } from 'holdfast/guard/file';

const { DATABASE_URL = 'postgres://localhost/postgres' } = process.env;
const name = process.argv[2] ?? 'anna';

await using locks = await connect(DATABASE_URL, { ttl: '8s', holder: name });
await using shared = await guardFiles('./shared', { locks, lock: 'files/{name}' });

await shared.withLock('files/report', async (files, { token }) => {
  console.log(`signs the report with fencing token ${token}`);
  const report = (await files.read('report.txt')) ?? '';
  await files.write('report.txt', `${report}${name}\n`);
});
