/** The data and the actions of the console. Each request has a client of its own, so nothing is kept between them. */
import { abortable, linkAbort } from '../base/abort.ts';
import { utf8 } from '../base/bytes.ts';
import { type Client, connect } from '../client/client.ts';
import { withLimits } from '../client/limits.ts';
import { checkText, reservedKey } from '../client/names.ts';
import { checkRequestSize } from '../client/reader.ts';
import { parseSchedules, schedulesPrefix, stateKey } from '../client/schedule/records.ts';
import { addTick } from '../client/schedule/store.ts';
import type { Engine } from '../engine/contract.ts';
import { HoldfastError } from '../model/errors.ts';
import {
  type About,
  type Action,
  QUEUES_MAX,
  type Reads,
  SCHEDULES_MAX,
} from './console-protocol.ts';

export interface ConsoleSource {
  readonly engine: Engine;
  readonly about: About;
  /** Whether the user may change the record with this key. */
  mayChange(key: string): boolean | Promise<boolean>;
}

interface Call {
  readonly source: ConsoleSource;
  readonly hf: Client;
  /** Selects queues. For schedules and refusals it is the namespace. */
  readonly prefix: string;
  readonly name: string;
  readonly query: URLSearchParams;
  readonly signal: AbortSignal;
}

type Route<T = unknown> = (call: Call) => T | Promise<T>;

const REFUSALS_MAX = 1_000;
const WAIT = '10s';
/** The session of an action ends before its first renewal. */
const TTL = '1m';

const READS: { readonly [Name in keyof Reads]: Route<Reads[Name]> } = {
  about: ({ source }) => source.about,
  queues: ({ hf, prefix, signal }) =>
    abortable(hf.engine.queues({ prefix, limit: QUEUES_MAX }, signal), signal),
  queue: ({ hf, name, signal }) => hf.context.reader.queue(name, signal),
  async refusals({ hf, prefix, signal }) {
    const records = await hf.context.reader.list(prefix + reservedKey('refused', ''), signal);
    return records.sort((a, b) => b.version - a.version).slice(0, REFUSALS_MAX);
  },
  async schedules({ hf, prefix, signal }) {
    const { items, hasMore } = await hf.context.reader.records(
      { prefix: schedulesPrefix(prefix), limit: SCHEDULES_MAX },
      signal,
    );
    const processes = (await hf.schedules.processes({ signal })).map(({ holder = '?' }) => holder);
    return { schedules: parseSchedules(items, prefix), hasMore, processes };
  },
  ticks: ({ hf, name, query, signal }) =>
    hf.schedules.history(name, { limit: Number(query.get('limit')) || undefined, signal }),
  'may-change': mayChange,
};

const ACTIONS: Readonly<Record<Action, Route>> = {
  run: async ({ hf, name, signal }) => (await addTick(hf.context, name, { signal })).atMs,
  pause: ({ hf, name, signal }) => hf.schedules.pause(name, { signal }),
  resume: ({ hf, name, signal }) => hf.schedules.resume(name, { signal }),
  async backfill({ hf, name, query, signal }) {
    const dateOf = (field: string): Date => new Date(query.get(field) ?? '');
    return (await hf.schedules.backfill(name, dateOf('from'), dateOf('until'), { signal })).length;
  },
};

export async function serveApi(
  path: string,
  request: Request,
  source: ConsoleSource,
): Promise<Response> {
  const query = new URL(request.url).searchParams;
  const prefix = checkText(query.get('prefix') ?? '', 'prefix');
  const name = checkText(query.get('name') ?? '', 'name');
  checkRequestSize([prefix, name]);
  // On a server, the page watches the keys instead, which also have a past.
  if (request.method === 'GET' && path === 'holders' && !source.about.isServer) {
    return streamHolders(source.engine, name, request.signal);
  }
  const route = findRoute(request.method, path);
  await using hf = await connect(source.engine, {
    namespace: prefix,
    holder: 'console',
    ttl: TTL,
    log: () => {},
  });
  const answer = await withLimits(
    hf.context,
    { wait: WAIT, signal: request.signal },
    async (signal) => route({ source, hf, prefix, name, query, signal }),
  );
  return Response.json(answer ?? null);
}

function findRoute(method: string, path: string): Route {
  if (method === 'GET' && Object.hasOwn(READS, path)) return READS[path as keyof Reads];
  if (method !== 'POST' || !Object.hasOwn(ACTIONS, path))
    throw new HoldfastError('not-found', 'the console has no such request');
  return async (call) => {
    if (await mayChange(call)) return await ACTIONS[path as Action](call);
    throw new HoldfastError('permission-denied', 'you may not change this schedule');
  };
}

async function mayChange({ source, prefix, name }: Call): Promise<boolean> {
  return await source.mayChange(stateKey(prefix, name));
}

/** One line of JSON for each state. */
function streamHolders(engine: Engine, name: string, signal: AbortSignal): Response {
  const stop = linkAbort(signal);
  const states = engine.followHolders(name, stop.signal)[Symbol.asyncIterator]();
  const body = new ReadableStream<Uint8Array>({
    async pull(controller) {
      const { done, value } = await states.next();
      if (done) controller.close();
      else controller.enqueue(utf8(`${JSON.stringify(value)}\n`));
    },
    async cancel() {
      stop.controller.abort();
      await states.return?.();
    },
  });
  return new Response(body, { headers: { 'content-type': 'application/x-ndjson' } });
}
