// Changes the page, and sends a purge to every region's leader.
import { connect } from 'holdfast';
import { openPurgeOutbox } from 'holdfast/guard/cache';
import { guardFiles } from 'holdfast/guard/file';
import { regions } from './regions.ts';

const text = process.argv[2] ?? 'first edition';

// Editors in all regions share this backend, so its fencing tokens put their purges in one order.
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
for (const { region, error } of unconfirmed) console.log(`${region} says: ${error.message}`);
if (unconfirmed.length === 0) console.log('has purged all caches');
