// Sits between one region's caches and the origin, and keeps out pages that are older than the
// latest purge.
import { createServer } from 'node:http';
import { guardCache, varnishCache } from 'holdfast/guard/cache';

const { ORIGIN_PORT = 8080, BACKEND_PORT = 6080, PURGE_PORT = 6090 } = process.env;
const { CACHE_URL = 'http://127.0.0.1:6081' } = process.env;

const agent = await guardCache(`http://127.0.0.1:${ORIGIN_PORT}`, {
  marks: './marks',
  lock: 'pages/{name}',
  caches: [varnishCache(CACHE_URL)],
});

const backend = createServer((request, response) => agent.serve(request, response));
const purges = createServer((request, response) => agent.control(request, response));
backend.listen(Number(BACKEND_PORT), '127.0.0.1');
purges.listen(Number(PURGE_PORT), '127.0.0.1', () => console.log(`listening on ${PURGE_PORT}`));
