// Saves an order on the file server, which is mounted at ./orders, and has the witnesses certify its hash.
import { createHash } from 'node:crypto';
import { mkdir, open, rename, writeFile } from 'node:fs/promises';
import { guardMetadata, openWitnesses } from '@holdfast/byzantine';
import { connect } from 'holdfast';

const { HOLDFAST_URL = './locks', SEQUENCER_URL = 'http://127.0.0.1:8430' } = process.env;
const [id = '42', state = 'paid'] = process.argv.slice(2);

await using locks = await connect(HOLDFAST_URL);
const witnesses = await openWitnesses('trial/witnesses.policy', { key: 'trial/alice.key' });
await using metadata = await guardMetadata(SEQUENCER_URL, { locks, witnesses });

await mkdir('orders', { recursive: true });
await metadata.withLock(`orders/${id}`, async (files, { token }) => {
  // Name the file after its hash, so a stale or interrupted upload can't overwrite a certified
  // order.
  const file = `orders/${createHash('sha256').update(state).digest('hex')}`;
  const upload = `${file}.${id}.${token}`;
  await writeFile(upload, state, { flush: true });
  await rename(upload, file);
  for (const path of ['orders', '.']) {
    await using folder = await open(path);
    await folder.sync();
  }
  await files.record(`${id}.txt`, state);
});
console.log(`saves order ${id} as ${state}`);
