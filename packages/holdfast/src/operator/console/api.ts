/** The console's read and action endpoints. All of them are confined to the stores' namespace. */
import { utf8 } from '../../base/bytes.ts';
import { abortAfter, inBackground } from '../../base/clock.ts';
import { breakHold } from '../../client/break-hold.ts';
import type { ClientContext } from '../../client/context.ts';
import { withLimits } from '../../client/limits.ts';
import { checkRequestSize } from '../../client/reader.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkText } from '../../model/names.ts';
import { parseToken } from '../../model/token.ts';
import { findSchedule, listSchedules, type ScheduleControl } from '../schedules.ts';
import { readWithin } from '../stores.ts';
import {
  type ConsoleCall,
  type ConsoleSource,
  mayChange,
  parseLimit,
  type ReadRoutes,
  type Route,
  requirePermission,
  WAIT_MS,
} from './call.ts';
import { JOB_ACTIONS, JOB_READS } from './jobs.ts';
import { shortenLockRequest, shortenQueue } from './lock-requests.ts';
import { forgetSurvey, readOverview } from './overview.ts';
import { type Action, type Reads, RUNS_MAX } from './protocol.ts';
import { queued } from './read-queue.ts';

/**
 * Streams close after this long and the page reconnects, so that a stream can't outlive a login for
 * long.
 */
const STREAM_MS_MAX = 60_000;

const READS: ReadRoutes<Reads> = {
  ...JOB_READS,
  about: ({ source, stores }) => ({ ...source.about, namespace: stores.namespace }),
  // Everyone shares one survey, so this read doesn't need to be queued.
  overview: ({ stores, query }) => readOverview(stores, query.has('queues')),
  queue: queued('backend', (call) =>
    askBackend(call, ({ reader }, signal) =>
      reader.queue(checkLockName(call), signal).then(shortenQueue),
    ),
  ),
  schedules: queued('database', ({ stores }) => listSchedules(stores)),
  runs: queued('database', async (call) =>
    (await requireSchedule(call)).history(parseLimit(call, RUNS_MAX)),
  ),
  'may-change': mayChange,
};

const ACTIONS: Readonly<Record<Action, Route>> = {
  ...JOB_ACTIONS,
  run: async (call) =>
    (await requireSchedule(call)).run({ extra: call.query.get('extra') === 'true' }),
  pause: async (call) => (await requireSchedule(call)).change('pause'),
  resume: async (call) => (await requireSchedule(call)).change('resume'),
  break(call) {
    const { query } = call;
    const reason = query.get('reason')?.trim();
    const generation = query.get('generation') ?? '';
    if (!reason || !/^\d{1,9}$/.test(generation))
      throw invalidArgument("Breaking a lock requires a reason and the holder's generation.");
    const hold = {
      name: checkLockName(call),
      // Transaction locks don't have a fencing token.
      token: query.get('token') === '0' ? 0 : parseToken(query.get('token')),
      generation: Number(generation),
    };
    return askBackend(call, (context, signal) =>
      breakHold(context, { ...hold, reason, by: 'the console' }, signal),
    );
  },
};

export async function serveApi(
  path: string,
  request: Request,
  source: ConsoleSource,
): Promise<Response> {
  const query = new URL(request.url).searchParams;
  const name = checkText(query.get('name') ?? '', 'name');
  checkRequestSize([name]);
  const call = {
    source,
    request,
    stores: source.stores,
    name,
    query,
    signal: request.signal,
  };
  if (request.method === 'GET' && path === 'holders')
    return streamHolders(call, await queued('backend', requireBackend)(call));
  const response = await findRoute(request.method, path)(call);
  return Response.json(response ?? null);
}

function findRoute(method: string, path: string): Route {
  if (method === 'GET' && Object.hasOwn(READS, path)) return READS[path as keyof Reads];
  if (method !== 'POST' || !Object.hasOwn(ACTIONS, path))
    throw new HoldfastError('not-found', 'The console has no such endpoint.');
  return async (call) => {
    await requirePermission(call);
    const response = await ACTIONS[path as Action](call);
    forgetSurvey(call.stores);
    return response;
  };
}

function requireSchedule({ stores, name }: ConsoleCall): Promise<ScheduleControl> {
  return findSchedule(stores, name);
}

async function requireBackend({ stores }: ConsoleCall): Promise<ClientContext> {
  const locks = await readWithin(stores, WAIT_MS, () => stores.findClient());
  if (locks) return locks.context;
  throw new HoldfastError('not-found', "This console isn't connected to a lock backend.");
}

async function askBackend<T>(
  call: ConsoleCall,
  ask: (context: ClientContext, signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const context = await requireBackend(call);
  return await withLimits(context, { waitTimeout: WAIT_MS, signal: call.signal }, (signal) =>
    ask(context, signal),
  );
}

function checkLockName({ stores: { namespace }, name }: ConsoleCall): string {
  if (name !== '' && name.startsWith(namespace)) return name;
  throw new HoldfastError('not-found', `That lock isn't in the namespace "${namespace}".`);
}

/** Streams the lock's holders, with one line of JSON per change. */
function streamHolders(call: ConsoleCall, { backend, clock }: ClientContext): Response {
  const name = checkLockName(call);
  const stop = abortAfter(inBackground(clock), STREAM_MS_MAX, undefined, call.signal);
  const states = backend.followHolders(name, stop.signal)[Symbol.asyncIterator]();
  const body = new ReadableStream<Uint8Array>({
    async pull(controller) {
      const { done, value } = await states.next();
      if (done) controller.close();
      else controller.enqueue(utf8(`${JSON.stringify(value.map(shortenLockRequest))}\n`));
    },
    async cancel() {
      stop.controller.abort();
      await states.return?.();
    },
  });
  return new Response(body, { headers: { 'content-type': 'application/x-ndjson' } });
}
