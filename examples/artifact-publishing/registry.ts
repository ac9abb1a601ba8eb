// Stands in for a registry whose code you can't change. It keeps each package's latest upload.
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';

const port = Number(process.env.REGISTRY_PORT ?? 4873);
const latest = new Map<string | undefined, string>();

createServer(async (request, response) => {
  if (request.method === 'PUT') latest.set(request.url, await text(request));
  response.end(latest.get(request.url));
}).listen(port, '127.0.0.1', () => console.log(`listening on ${port}`));
