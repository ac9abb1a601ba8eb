// Adds an item to the list. Each request carries the token, also the one that reads.
import { connect } from 'holdfast';
import { guardedService } from 'holdfast/guard/http';

const { HOLDFAST_URL = './locks', STORAGE_URL = 'http://127.0.0.1:8080' } = process.env;
const item = process.argv[2] ?? 'milk';

await using locks = await connect(HOLDFAST_URL, { ttl: '3s' });
const storage = await guardedService(STORAGE_URL, { locks });

await storage.withLock('list', async (fetch, { token }) => {
  console.log(`has token ${token}`);
  const list = await fetch('/list');
  if (!list.ok) throw new Error(`the storage answered ${list.status}`);
  const saved = await fetch('/list', { method: 'PUT', body: `${await list.text()}${item}\n` });
  if (!saved.ok) throw new Error(`the storage answered ${saved.status}`);
});
console.log(`has added ${item}`);
