/**
 * Stand-ins for two external services, which know nothing about Holdfast. The email service sends
 * shipping notices. The payment provider charges cards, but never responds to an order's first
 * charge, which leaves time to kill the worker that's waiting for it.
 */
import { createServer } from 'node:http';
import { listen } from './listen.ts';

const EMAILS_MAX = 500;

interface Received {
  readonly worker: string;
  readonly atMs: number;
}

export interface Services {
  readonly url: string;
  readonly emails: readonly (Received & { readonly parcel: number })[];
  readonly charges: readonly (Received & { readonly order: string; readonly id: string })[];
}

export async function startServices(): Promise<Services> {
  const emails: Services['emails'][number][] = [];
  const charges: Services['charges'][number][] = [];

  const server = createServer((request, response) => {
    const [path, query] = request.url!.split('?');
    const { worker = '', parcel, order = '' } = Object.fromEntries(new URLSearchParams(query));
    const received = { worker, atMs: Date.now() };
    switch (`${request.method} ${path}`) {
      case 'GET /last-parcel':
        return response.end(String(Math.max(0, ...emails.map((email) => email.parcel))));
      case 'POST /emails':
        if (emails.push({ ...received, parcel: Number(parcel) }) > EMAILS_MAX) emails.shift();
        return response.end();
      case 'POST /charges': {
        const isFirst = !charges.some((charge) => charge.order === order);
        const id = `ch_${1001 + charges.length}`;
        charges.push({ ...received, order, id });
        return isFirst || response.end(id);
      }
      default:
        return response.writeHead(404).end();
    }
  });
  return { url: `http://127.0.0.1:${await listen(server, 0)}`, emails, charges };
}
