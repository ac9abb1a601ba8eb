// Stands in for a payment provider that charges once per idempotency key.
import { randomUUID } from 'node:crypto';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';

const port = Number(process.env.PORT ?? 8080);
const payments = new Map<unknown, string>();

createServer(async (request, response) => {
  const [customer, key] = [await text(request), request.headers['idempotency-key']];
  if (customer === process.env.BROKEN_CUSTOMER) return void response.writeHead(500).end();
  if (!payments.has(key)) {
    payments.set(key, randomUUID());
    console.log(`charges ${customer} (payment ${payments.size})`);
  }
  response.end(payments.get(key));
}).listen(port, '127.0.0.1', () => console.log(`listening on ${port}`));
