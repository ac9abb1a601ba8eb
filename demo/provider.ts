/**
 * A stand-in for a payment provider. It charges the card, but drops the connection the first time
 * it sees an order.
 */
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { listen } from './listen.ts';

export interface Provider {
  readonly url: string;
  /** The IDs of the charges for an order, as the provider's dashboard would list them. */
  chargesFor(order: string): readonly string[];
}

export async function startProvider(): Promise<Provider> {
  const charges: { order: string; id: string }[] = [];
  const chargesFor = (order: string) =>
    charges.filter((charge) => charge.order === order).map(({ id }) => id);

  const server = createServer(async (request, response) => {
    try {
      const { order } = JSON.parse(await text(request));
      const id = `ch_${1001 + charges.length}`;
      charges.push({ order, id });
      if (chargesFor(order).length === 1) response.destroy();
      else response.end(JSON.stringify(id));
    } catch {
      response.writeHead(400).end();
    }
  });
  return { url: `http://127.0.0.1:${await listen(server, 0)}/charges`, chargesFor };
}
