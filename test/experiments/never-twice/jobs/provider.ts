/**
 * A fake HTTP payment provider. A POST charges a customer unless it reuses an idempotency key, and
 * a GET looks up a charge.
 */
import { randomUUID } from 'node:crypto';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { listen } from '#support/listening.ts';
import type { Context } from '../../../../scripts/experiment.ts';

interface Account {
  calls: number;
  /** One receipt for each time the customer was charged. */
  readonly receipts: string[];
  isDeclined?: boolean;
  /**
   * Which message to drop for each upcoming call. A lost request doesn't charge the customer, but a
   * lost response does.
   */
  losses: ('request' | 'response')[];
  /** If set, the provider waits for this after charging the customer and before responding. */
  delay?: () => Promise<unknown>;
}

export class Provider {
  url = '';
  readonly #accounts = new Map<string, Account>();
  readonly #receiptsByKey = new Map<unknown, string>();

  async listen(context: Context): Promise<void> {
    // Disable timeouts, so that a process that's paused between connecting and sending still gets
    // its call through.
    const options = { headersTimeout: 0, requestTimeout: 0 };
    this.url = await listen(
      context,
      createServer(options, (request, response) => this.#serve(request, response)),
    );
  }

  account(id: string): Account {
    if (!this.#accounts.has(id)) this.#accounts.set(id, { calls: 0, receipts: [], losses: [] });
    return this.#accounts.get(id)!;
  }

  /** Holds back the responses for these customers, until the returned function is called. */
  hold(ids: readonly string[]): () => void {
    const { promise, resolve } = Promise.withResolvers<void>();
    for (const id of ids) this.account(id).delay = () => promise;
    return resolve;
  }

  async #serve(
    { url, method, headers }: IncomingMessage,
    response: ServerResponse,
  ): Promise<unknown> {
    const account = this.account(url!.slice(1));
    if (method === 'GET') return response.end(account.receipts[0]);
    account.calls++;
    if (account.isDeclined) return response.writeHead(402).end('the card was declined');
    const loss = account.losses.shift();
    if (loss === 'request') return response.destroy();
    const key = headers['idempotency-key'] ?? randomUUID();
    if (!this.#receiptsByKey.has(key)) {
      this.#receiptsByKey.set(key, randomUUID());
      account.receipts.push(this.#receiptsByKey.get(key)!);
    }
    if (loss) return response.destroy();
    await account.delay?.();
    return response.end(this.#receiptsByKey.get(key));
  }
}
