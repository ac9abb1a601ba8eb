// Reads and verifies every order, without trusting the file server or the metadata sequencer. It
// doesn't need a private key.
import { createHash } from 'node:crypto';
import fs from 'node:fs';
import { guardMetadata, openWitnesses } from '@holdfast/byzantine';

const { SEQUENCER_URL = 'http://127.0.0.1:8430' } = process.env;

console.log(`believes ${(await readCertified()).join(', ') || 'that there are no orders'}`);

/** Throws if an order is altered, outdated, or missing. Ignores files that were never certified. */
async function readCertified(): Promise<string[]> {
  const witnesses = await openWitnesses('trial/witnesses.policy');
  await using metadata = await guardMetadata(SEQUENCER_URL, { witnesses });
  const orders: string[] = [];
  for (const { path, sha256 } of await metadata.list()) {
    const file = `orders/${sha256}`;
    const state = fs.existsSync(file) ? fs.readFileSync(file, 'utf8') : undefined;
    if (state === undefined || createHash('sha256').update(state).digest('hex') !== sha256) {
      throw new Error(`the file server lies about ${path}`);
    }
    orders.push(`${path}: ${state}`);
  }
  return orders;
}
