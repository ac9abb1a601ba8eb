// Serves a page along with the fencing token that it was written with.
import { readFile } from 'node:fs/promises';
import { createServer } from 'node:http';

const port = Number(process.env.ORIGIN_PORT ?? 8080);

createServer(async (_request, response) => {
  const page = await readFile('pages/news.json', 'utf8').then(JSON.parse, () => undefined);
  if (!page) return response.writeHead(404, { 'cache-control': 'no-store' }).end();
  response.writeHead(200, { 'holdfast-token': page.token, 'cache-control': 'max-age=3600' });
  return response.end(page.text);
}).listen(port, '127.0.0.1', () => console.log(`listening on ${port}`));
