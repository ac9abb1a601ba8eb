// Reads all orders. It trusts neither the file server nor the keeper of the metadata, and needs no key.
import { readdir, readFile } from 'node:fs/promises';
import { guardMetadata, openWitnesses } from 'holdfast/witness';

const { KEEPER_URL = 'http://127.0.0.1:8430' } = process.env;

const orders = new Map<string, string>();
for (const name of await readdir('orders'))
  orders.set(name, await readFile(`orders/${name}`, 'utf8'));
await verify(orders);
console.log(`believes ${JSON.stringify(Object.fromEntries(orders))}`);

/** Throws if a file is changed, outdated, missing or invented. */
async function verify(files: Map<string, string>): Promise<void> {
  const witnesses = await openWitnesses('trial/witnesses.policy');
  await using metadata = await guardMetadata(KEEPER_URL, { witnesses });
  const certified = (await metadata.list()).map(({ path }) => path);
  for (const path of new Set([...certified, ...files.keys()])) {
    await metadata.verify(path, files.get(path));
  }
}
