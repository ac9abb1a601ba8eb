// Holds the ledger's lock and appends each line that you type, until you press Ctrl-D.
import { createInterface } from 'node:readline';
import { openWitnesses } from '@holdfast/byzantine';
import { connect } from 'holdfast';
import { guardedService } from 'holdfast/guard/http';

const { LEDGER_URL = 'http://127.0.0.1:8080', POLICY = 'trial/witnesses.policy' } = process.env;

// Each process has a private backend that always grants the lock, just as a Byzantine one might.
// Only the witnesses keep two processes from holding the lock at once. A certificate lasts one
// TTL, so leave time for the slow BLS checks on a busy machine.
await using locks = await connect('memory:', { ttl: '30s' });
const witnesses = await openWitnesses(POLICY, { key: 'trial/alice.key' });
const ledger = await guardedService(LEDGER_URL, { locks, witnesses });

await ledger.withLock('ledger', appendLines, { waitTimeout: '5s' });

async function appendLines(fetch: typeof globalThis.fetch): Promise<void> {
  console.log('holds the lock');
  for await (const entry of createInterface({ input: process.stdin })) {
    const response = await fetch(`/entries/${encodeURIComponent(entry)}`, { method: 'POST' });
    if (!response.ok) throw new Error(`The ledger responded with ${response.status}`);
  }
}
