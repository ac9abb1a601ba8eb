// Changes the page, and purges it in all regions.
import { connect } from 'holdfast';
import { openPurgeOutbox } from 'holdfast/guard/cache';
import { guardFiles } from 'holdfast/guard/file';

const { PURGE_PORT = 6090, CACHE_URL = 'http://127.0.0.1:6081' } = process.env;
const regions = [{ name: 'east', url: `http://127.0.0.1:${PURGE_PORT}`, caches: [CACHE_URL] }];
const text = process.argv[2] ?? 'first edition';

await using locks = await connect(process.env.HOLDFAST_URL ?? './locks');
await using pages = await guardFiles('./pages', { locks, lock: 'pages/{name}' });
await using outbox = await openPurgeOutbox('./outbox', regions);
// Resend any purges that a region missed while it was unreachable.
await outbox.retry();

const change = await pages.withLock('pages/news', async (files, grant) => {
  await files.write('news.json', JSON.stringify({ token: grant.token, text }));
  console.log(`writes "${text}" with token ${grant.token}`);
  return String(grant);
});

const unconfirmed = await outbox.purge(change, '/news');
for (const { region, error } of unconfirmed) console.log(`${region}: ${error.message}`);
if (unconfirmed.length === 0) console.log('has purged all caches');
