// Stands for an OAuth provider that replaces the refresh token at each use.
import { randomUUID } from 'node:crypto';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';

const port = Number(process.env.PORT ?? 8080);
let valid = ['first-login'];

createServer(async (request, response) => {
  const shown = await text(request);
  // The previous token stays valid, because answers get lost. Any other may be stolen, and ends the login.
  valid = valid.includes(shown) ? [randomUUID(), shown] : [];
  response.writeHead(valid[0] ? 200 : 401).end(valid[0]);
}).listen(port, '127.0.0.1', () => console.log(`listens on ${port}`));
