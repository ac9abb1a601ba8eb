/** The data and the actions of the console. They stay within the namespace of its client, and the databases of its guards. */
import { utf8 } from '../base/bytes.ts';
import { abortAfter, inBackground } from '../base/clock.ts';
import { readBody } from '../base/read-body.ts';
import { breakHold } from '../client/break-hold.ts';
import type { Client } from '../client/client.ts';
import { withLimits } from '../client/limits.ts';
import { checkRequestSize } from '../client/reader.ts';
import { parseSchedules, schedulesPrefix, stateKey } from '../client/schedule/records.ts';
import { addTick } from '../client/schedule/store.ts';
import { parseResolution } from '../client/survey/resolution.ts';
import { readWork, type WorkSource } from '../client/survey/work.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { checkText } from '../model/names.ts';
import { parseToken } from '../model/token.ts';
import { type About, type Action, type Reads, SCHEDULES_MAX } from './console-protocol.ts';
import { forgetSurvey, readOverview } from './console-survey.ts';

/** By their labels. Each starts something, and returns a sentence on what to expect. */
export type DemoButtons = ReadonlyMap<string, () => Promise<string>>;

export interface ConsoleSource {
  /** A server makes a client for each request, with the namespace that the user has entered. */
  clientFor(namespace: string): Client;
  readonly about: Omit<About, 'namespace' | 'databases' | 'demoButtons'>;
  readonly guards?: readonly WorkSource[];
  readonly demoButtons?: DemoButtons | undefined;
  /** Whether the user may change what a server keeps under this key. */
  mayChange(key: string, request: Request): boolean | Promise<boolean>;
}

interface Call {
  readonly source: ConsoleSource;
  readonly request: Request;
  readonly hf: Client;
  /** The name of a schedule or of a lock with its namespace, or the id of a job or an effect. */
  readonly name: string;
  readonly query: URLSearchParams;
  readonly signal: AbortSignal;
}

type Route<T = unknown> = (call: Call) => T | Promise<T>;

const WAIT_MS = 10_000;
/** Limits the memory of a request. The guard has its own limit for an answer. */
const BODY_BYTES_MAX = 1 << 20;
/** The page then asks again, so a stream does not long outlive a login. */
const STREAM_MS_MAX = 60_000;

const READS: { readonly [Name in keyof Reads]: Route<Reads[Name]> } = {
  about: ({ source, hf }) => ({
    ...source.about,
    namespace: hf.context.namespace,
    databases: source.guards?.length ?? 0,
    demoButtons: [...(source.demoButtons?.keys() ?? [])],
  }),
  overview: ({ hf: { context }, source: { guards }, query }) =>
    readOverview({ context, guards }, query.has('queues')),
  queue: (call) => call.hf.context.reader.queue(checkLockName(call), call.signal),
  async schedules({ hf, signal }) {
    const { namespace } = hf.context;
    const { items, hasMore } = await hf.context.reader.records(
      { prefix: schedulesPrefix(namespace), limit: SCHEDULES_MAX },
      signal,
    );
    const processes = (await hf.schedules.processes({ signal })).map(({ holder = '?' }) => holder);
    return { schedules: parseSchedules(items, namespace), hasMore, processes };
  },
  ticks: ({ hf, name, query, signal }) =>
    hf.schedules.history(name, { limit: Number(query.get('limit')) || undefined, signal }),
  work: ({ hf, source }) => readWork(source.guards ?? [], hf.context.clock, WAIT_MS),
  'may-change': (call) => mayChange(call, call.query.get('kind') === 'lock'),
};

const ACTIONS: Readonly<Record<Action, Route>> = {
  run: async ({ hf, name, signal }) => (await addTick(hf.context, name, { signal })).atMs,
  pause: ({ hf, name, signal }) => hf.schedules.pause(name, { signal }),
  resume: ({ hf, name, signal }) => hf.schedules.resume(name, { signal }),
  async backfill({ hf, name, query, signal }) {
    const dateOf = (field: string): Date => new Date(query.get(field) ?? '');
    return (await hf.schedules.backfill(name, dateOf('from'), dateOf('until'), { signal })).length;
  },
  break(call) {
    const { hf, query, signal } = call;
    const reason = query.get('reason')?.trim();
    const generation = query.get('generation') ?? '';
    if (!reason || !/^\d{1,9}$/.test(generation))
      throw invalidArgument('give a reason, and the generation of the hold');
    const hold = {
      name: checkLockName(call),
      // A transaction that holds a name has no token.
      token: query.get('token') === '0' ? 0 : parseToken(query.get('token')),
      generation: Number(generation),
    };
    return breakHold(hf.context, { ...hold, reason, by: 'the console' }, signal);
  },
  'cancel-job': (call) => findGuard(call).jobs.cancel(call.name, { signal: call.signal }),
  'restart-job': (call) => findGuard(call).jobs.restart(call.name, { signal: call.signal }),
  async 'resolve-effect'(call) {
    const { name, query, signal } = call;
    const resolution = await parseResolution(query.get('decision'), () => readAnswer(call));
    await findGuard(call).effects.resolve(name, resolution, {
      attempts: Number(query.get('attempts')),
      signal,
    });
  },
  demo: ({ source, name }) => source.demoButtons?.get(name)?.(),
};

export async function serveApi(
  path: string,
  request: Request,
  source: ConsoleSource,
): Promise<Response> {
  const query = new URL(request.url).searchParams;
  const namespace = checkText(query.get('namespace') ?? '', 'namespace');
  const name = checkText(query.get('name') ?? '', 'name');
  checkRequestSize([namespace, name]);
  const call = {
    source,
    request,
    hf: source.clientFor(namespace),
    name,
    query,
    signal: request.signal,
  };
  // On a server, the page watches the keys instead, which also have a past.
  if (request.method === 'GET' && path === 'holders' && !source.about.isServer)
    return streamHolders(call);
  const route = findRoute(request.method, path);
  const answer = await withLimits(
    call.hf.context,
    { wait: WAIT_MS, signal: call.signal },
    async (signal) => route({ ...call, signal }),
  );
  return Response.json(answer ?? null);
}

function findRoute(method: string, path: string): Route {
  if (method === 'GET' && Object.hasOwn(READS, path)) return READS[path as keyof Reads];
  if (method !== 'POST' || !Object.hasOwn(ACTIONS, path))
    throw new HoldfastError('not-found', 'the console has no such request');
  return async (call) => {
    if (!(await mayChange(call, path === 'break')))
      throw new HoldfastError('permission-denied', 'you may not change this');
    const answer = await ACTIONS[path as Action](call);
    forgetSurvey({ context: call.hf.context, guards: call.source.guards });
    return answer;
  };
}

async function mayChange({ source, request, hf, name }: Call, isLock: boolean): Promise<boolean> {
  const key = isLock ? `${name}/` : stateKey(hf.context.namespace, name);
  return (await source.mayChange(key, request)) === true;
}

function findGuard({ source, query }: Call): WorkSource {
  const guard = source.guards?.find((_, index) => `${index}` === query.get('database'));
  if (guard) return guard;
  throw new HoldfastError('not-found', 'the console has no such database');
}

/** The answer of an effect is the body of the request, because servers and proxies log URLs. */
async function readAnswer({ request, signal }: Call): Promise<string> {
  const body = await readBody(request, signal, BODY_BYTES_MAX);
  if (!body)
    throw new HoldfastError(
      'request-too-large',
      `the request has more than ${BODY_BYTES_MAX} bytes`,
    );
  if (body.length > 0) return new TextDecoder().decode(body);
  throw invalidArgument(
    'the answer has not arrived: the route of the console must pass on the body of a request',
  );
}

function checkLockName({ hf, name }: Call): string {
  const { namespace } = hf.context;
  if (name !== '' && name.startsWith(namespace)) return name;
  throw new HoldfastError('not-found', `this is no lock of the namespace "${namespace}"`);
}

/** One line of JSON for each state. */
function streamHolders(call: Call): Response {
  const name = checkLockName(call);
  const { engine, clock } = call.hf.context;
  const stop = abortAfter(inBackground(clock), STREAM_MS_MAX, undefined, call.signal);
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
