// Adds an item to the list. Every request carries the fencing token, including the read.
import { connect } from 'holdfast';
import { guardedService } from 'holdfast/guard/http';

const { HOLDFAST_URL = './locks', STORAGE_URL = 'http://127.0.0.1:8080' } = process.env;
const item = process.argv[2] ?? 'milk';

await using locks = await connect(HOLDFAST_URL, { ttl: '3s' });
const storage = await guardedService(STORAGE_URL, { locks });

await storage.withLock('list', async (fetch, { token }) => {
  console.log(`has token ${token}`);
  const list = await fetch('/list');
  if (!list.ok) throw new Error(`The storage responded with ${list.status}.`);
  const saved = await fetch('/list', { method: 'PUT', body: `${await list.text()}${item}\n` });
  if (!saved.ok) throw new Error(`The storage responded with ${saved.status}.`);
});
console.log(`has added ${item}`);
