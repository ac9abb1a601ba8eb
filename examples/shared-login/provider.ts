// Stands in for a strict OAuth provider that rotates the refresh token every time it's used.
import { randomUUID } from 'node:crypto';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';

const port = Number(process.env.PORT ?? 8080);
let valid: string | undefined = 'first-login';
let issued = 1;

createServer(async (request, response) => {
  const shown = await text(request);
  // A reused token may have been stolen, so revoke the login.
  valid = shown === valid ? randomUUID() : undefined;
  console.log(
    valid ? `issues refresh token ${++issued}` : 'sees an old token, and REVOKES the login',
  );
  response.writeHead(valid ? 200 : 401).end(valid);
}).listen(port, '127.0.0.1', () => console.log(`listening on ${port}`));
