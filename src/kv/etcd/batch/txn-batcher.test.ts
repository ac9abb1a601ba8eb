/** Batching without a server: which transactions are sent together, when, and with which outcome. */
import { describe, expect, it } from 'vitest';
import { text, utf8 } from '../../../base/bytes.ts';
import { ManualClock } from '../../../base/clock.ts';
import { type Deferred, deferred } from '../../../base/deferred.ts';
import { HoldfastError } from '../../../model/errors.ts';
import type { TxnRequest, TxnResult } from '../../model/transaction.ts';
import { TxnBatcher, type TxnBatcherOptions } from './txn-batcher.ts';

interface SentRequest {
  readonly keys: readonly string[];
  readonly timeoutMs: number;
  readonly answer: Deferred<void>;
}

/** Puts one key, and may compare another. */
function put(key: string, options: { readonly reads?: string; readonly bytes?: number } = {}) {
  const { reads, bytes = 0 } = options;
  return {
    compare: reads ? [{ key: utf8(reads), target: 'version', result: '=', value: 1 }] : [],
    success: [{ type: 'put', key: utf8(key), value: new Uint8Array(bytes) }],
  } as const satisfies TxnRequest;
}

function keyOf(request: TxnRequest): string {
  const [first] = request.success ?? [];
  return first?.type === 'put' ? text(first.key) : '';
}

class FakeServer {
  readonly clock = new ManualClock();
  readonly requests: SentRequest[] = [];
  readonly batcher: TxnBatcher;
  #revision = 0;

  constructor(options: Partial<TxnBatcherOptions> = {}) {
    this.batcher = new TxnBatcher({
      clock: this.clock,
      operationsMax: 128,
      bytesMax: 100_000,
      callTimeoutMs: 8_000,
      sendOne: async (request, { timeoutMs }) => (await this.#go([request], timeoutMs))[0]!,
      sendAll: (requests, _, { timeoutMs }) => this.#go(requests, timeoutMs),
      ...options,
    });
  }

  get sent(): string[] {
    return this.requests.map(({ keys }) => keys.join('+'));
  }

  /** Answers the request with this index. */
  async answered(at: number, error?: HoldfastError): Promise<void> {
    const { answer } = this.requests[at]!;
    if (error) answer.reject(error);
    else answer.resolve();
    await turn();
  }

  async #go(requests: readonly TxnRequest[], timeoutMs: number): Promise<readonly TxnResult[]> {
    const request = { keys: requests.map(keyOf), timeoutMs, answer: deferred<void>() };
    this.requests.push(request);
    await request.answer.promise;
    const header = { revision: ++this.#revision, era: 0 };
    return requests.map(() => ({ header, succeeded: true, results: [] }));
  }
}

const turn = (): Promise<void> =>
  new Promise((resolve) => setImmediate(() => setImmediate(resolve)));

/** The result of a call, or undefined while it waits. */
function resultOf(call: Promise<TxnResult>): { readonly now: string | undefined } {
  const state: { now: string | undefined } = { now: undefined };
  call.then(
    ({ header }) => {
      state.now = `revision ${header.revision}`;
    },
    (error: HoldfastError) => {
      state.now = `${error.code} ${error.outcome}`;
    },
  );
  return state;
}

describe('transactions that may share a revision', () => {
  it('are sent at once when no request is open', () => {
    const server = new FakeServer();
    resultOf(server.batcher.submit(put('a'), undefined));
    expect(server.sent).toEqual(['a']);
    expect(server.clock.pending).toBe(0);
  });

  it('wait for an open request, and are then sent together in order', async () => {
    const server = new FakeServer();
    const calls = ['a', 'b', 'c', 'd'].map((key) =>
      resultOf(server.batcher.submit(put(key), undefined)),
    );
    expect(server.sent).toEqual(['a']);
    await server.answered(0);
    expect(server.sent).toEqual(['a', 'b+c+d']);
    await server.answered(1);
    expect(calls.map(({ now }) => now)).toEqual([1, 2, 2, 2].map((n) => `revision ${n}`));
    expect(server.clock.pending).toBe(0);
  });

  it('wait at most 10 ms for a server that does not answer', () => {
    const server = new FakeServer();
    for (const key of ['a', 'b', 'c']) resultOf(server.batcher.submit(put(key), undefined));
    server.clock.advance(9);
    expect(server.sent).toEqual(['a']);
    server.clock.advance(1);
    expect(server.sent).toEqual(['a', 'b+c']);
    resultOf(server.batcher.submit(put('d'), undefined));
    server.clock.advance(10);
    expect(server.sent).toEqual(['a', 'b+c', 'd']);
  });

  it('have less time for the answer after a wait', () => {
    const server = new FakeServer();
    resultOf(server.batcher.submit(put('a'), undefined));
    server.clock.advance(3);
    resultOf(server.batcher.submit(put('b'), undefined));
    resultOf(server.batcher.submit(put('c'), undefined));
    server.clock.advance(10);
    expect(server.requests.map(({ timeoutMs }) => timeoutMs)).toEqual([8_000, 7_990]);
  });

  it('include those that a caller submits in the turn of its last answer', async () => {
    const server = new FakeServer();
    const again = server.batcher
      .submit(put('a'), undefined)
      .then(() => server.batcher.submit(put('a'), undefined));
    again.catch(() => {});
    resultOf(server.batcher.submit(put('b'), undefined));
    await server.answered(0);
    expect(server.sent).toEqual(['a', 'b+a']);
  });

  it('with common keys are sent in different requests at the same time', async () => {
    const server = new FakeServer();
    resultOf(server.batcher.submit(put('x'), undefined));
    for (const request of [put('a'), put('a'), put('b', { reads: 'a' }), put('c')]) {
      resultOf(server.batcher.submit(request, undefined));
    }
    await server.answered(0);
    expect(server.sent).toEqual(['x', 'a+c', 'a', 'b']);
  });

  it('stay below the limits of one request', async () => {
    const server = new FakeServer({ operationsMax: 10 });
    resultOf(server.batcher.submit(put('x'), undefined));
    for (let i = 0; i < 10; i++) resultOf(server.batcher.submit(put(`k${i}`), undefined));
    for (let i = 0; i < 3; i++)
      resultOf(server.batcher.submit(put(`b${i}`, { bytes: 40_000 }), undefined));
    await server.answered(0);
    const sizes = server.requests.slice(1).map(({ keys }) => keys.length);
    // One operation for the nesting, one for each transaction, and one for the largest of them.
    expect(Math.max(...sizes)).toBeLessThanOrEqual(8);
    expect(sizes.reduce((sum, size) => sum + size)).toBe(13);
    expect(server.sent.filter((route) => (route.match(/b/g) ?? []).length > 2)).toEqual([]);
  });

  it('that are aborted are rejected before they are sent, and unknown after that', async () => {
    const server = new FakeServer();
    const [early, late] = [new AbortController(), new AbortController()];
    const first = resultOf(server.batcher.submit(put('a'), undefined));
    const gone = resultOf(server.batcher.submit(put('b'), early.signal));
    const sent = resultOf(server.batcher.submit(put('c'), late.signal));
    const other = resultOf(server.batcher.submit(put('d'), undefined));
    early.abort();
    await server.answered(0);
    expect([first.now, gone.now]).toEqual(['revision 1', 'cancelled rejected']);
    late.abort();
    await turn();
    expect([sent.now, other.now]).toEqual(['cancelled unknown', undefined]);
    await server.answered(1);
    expect(other.now).toBe('revision 2');
    expect(server.sent).toEqual(['a', 'c+d']);
  });

  it('are all unknown when the answer is lost, and are not sent again', async () => {
    const server = new FakeServer();
    const calls = ['a', 'b', 'c'].map((key) =>
      resultOf(server.batcher.submit(put(key), undefined)),
    );
    await server.answered(0);
    await server.answered(1, new HoldfastError('unavailable', 'cut', { outcome: 'unknown' }));
    expect(calls.slice(1).map(({ now }) => now)).toEqual(Array(2).fill('unavailable unknown'));
    expect(server.sent).toEqual(['a', 'b+c']);
  });

  it('are sent alone when the server refuses the batch because of one of them', async () => {
    const server = new FakeServer();
    const aborted = new AbortController();
    resultOf(server.batcher.submit(put('a'), undefined));
    const calls = ['b', 'c'].map((key) => resultOf(server.batcher.submit(put(key), undefined)));
    const gone = resultOf(server.batcher.submit(put('d'), aborted.signal));
    await server.answered(0);
    aborted.abort();
    await server.answered(1, new HoldfastError('lease-not-found', 'no lease'));
    expect(server.sent).toEqual(['a', 'b+c+d', 'b', 'c']);
    await server.answered(2, new HoldfastError('lease-not-found', 'no lease'));
    await server.answered(3);
    expect([...calls, gone].map(({ now }) => now)).toEqual([
      'lease-not-found rejected',
      'revision 2',
      'cancelled unknown',
    ]);
  });

  it('are all refused when no member can be reached, without further requests', async () => {
    const server = new FakeServer();
    const calls = ['a', 'b', 'c'].map((key) =>
      resultOf(server.batcher.submit(put(key), undefined)),
    );
    await server.answered(0);
    await server.answered(1, new HoldfastError('unavailable', 'no member'));
    expect(calls.slice(1).map(({ now }) => now)).toEqual(Array(2).fill('unavailable rejected'));
    expect(server.requests.length).toBe(2);
  });

  it('are rejected when the engine closes before they are sent', async () => {
    const server = new FakeServer();
    resultOf(server.batcher.submit(put('a'), undefined));
    const waiting = resultOf(server.batcher.submit(put('b'), undefined));
    server.batcher.close(new HoldfastError('closed', 'closed'));
    await server.answered(0);
    expect([waiting.now, server.sent, server.clock.pending]).toEqual(['closed rejected', ['a'], 0]);
  });
});
