// Publishes three packages that belong together.
import { connect } from 'holdfast';
import { guardedService } from 'holdfast/guard/http';

const { HOLDFAST_URL = './locks', GATE_URL = 'http://127.0.0.1:4874' } = process.env;
const version = process.argv[2] ?? '1.0.0';

await using locks = await connect(HOLDFAST_URL, { ttl: '5s' });
const registry = await guardedService(GATE_URL, { locks });

await registry.withLock('release', async (fetch) => {
  for (const name of ['server', 'client', 'docs']) {
    const answer = await fetch(`/${name}`, { method: 'PUT', body: version });
    if (!answer.ok) throw new Error(`The registry responded with ${answer.status}.`);
    console.log(`publishes ${name} ${version}`);
  }
});
