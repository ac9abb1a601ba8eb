// Campaigns to lead one region. The leader purges the region's caches, and keeps out pages that are
// older than the latest purge.
import { once } from 'node:events';
import { createServer } from 'node:http';
import { connect } from 'holdfast';
import { guardCache, varnishCache } from 'holdfast/guard/cache';
import { regions } from './regions.ts';

const { ORIGIN_PORT = 8080 } = process.env;
const region = regions.find(({ name }) => name === process.argv[2]);
if (!region) throw new Error('Pass the name of a region: east or west.');

// Each region holds its election on its own backend, so it doesn't depend on any other region.
await using locks = await connect(`./${region.name}/locks`, { ttl: '5s' });
console.log(`is a candidate in the ${region.name}`);

await locks.election('purges').lead(async ({ signal }) => {
  // The candidates share this directory, so a new leader knows which purges its region has seen.
  await using agent = await guardCache(`http://127.0.0.1:${ORIGIN_PORT}`, {
    marks: `./${region.name}/marks`,
    lock: 'pages/{name}',
    caches: region.caches.map((url) => varnishCache(url)),
  });
  const backend = createServer((request, response) => agent.serve(request, response));
  const purges = createServer((request, response) => agent.control(request, response));
  // The signal closes both servers when this process stops leading.
  const options = { host: '127.0.0.1', signal };
  await once(backend.listen({ ...options, port: region.backendPort }), 'listening');
  await once(purges.listen({ ...options, port: Number(new URL(region.url).port) }), 'listening');
  console.log(`leads the ${region.name}`);
  await Promise.all([once(backend, 'close'), once(purges, 'close')]);
});
