// Takes the lock, reads a block's hash from standard input, and has it signed at the next height. The
// signer only accepts a lock that three of the four witnesses have certified.
import { text } from 'node:stream/consumers';
import { openWitnesses } from '@holdfast/byzantine';
import { connect } from 'holdfast';
import { guardedService } from 'holdfast/guard/http';

const { HOLDFAST_URL = './locks', SIGNER_URL = 'http://127.0.0.1:8080' } = process.env;

await using locks = await connect(HOLDFAST_URL, { ttl: '10s' });
const witnesses = await openWitnesses('trial/witnesses.policy', { key: 'trial/alice.key' });
const signer = await guardedService(SIGNER_URL, { locks, witnesses });

await signer.withLock('validator', async (fetch, { token }) => {
  const height = Number(await (await fetch('/last')).json()) + 1;
  console.log(`has the lock with token ${token}, and builds a block for height ${height}`);
  const hash = (await text(process.stdin)).trim();
  const answer = await fetch(`/blocks/${height}/${hash}`, { method: 'PUT' });
  if (!answer.ok) throw new Error(`The signer responded with ${answer.status}.`);
  console.log(`has block ${hash} signed at height ${height}`);
});
