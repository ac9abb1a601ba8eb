/** Wraps the handlers of administrative methods so that their calls reach the audit log. */
import { HoldfastError } from '../../model/errors.ts';
import type { Backend } from '../backend.ts';
import type { Call } from '../call.ts';
import type { Handler, StreamHandler, UnaryHandler } from '../services/service.ts';
import { type Act, describeAct, isAuditedMethod } from './audited-methods.ts';
import type { EndAct } from './log.ts';

export function audited(handler: Handler, backend: Backend): Handler {
  if (!backend.audit.log || !isAuditedMethod(handler.method)) return handler;
  return handler.kind === 'unary' ? unary(handler, backend) : stream(handler, backend);
}

function unary(handler: UnaryHandler, backend: Backend): UnaryHandler {
  const run = async (request: never, call: Call): Promise<object> => {
    const act = describeAct(handler.method, request);
    if (!act) return handler.run(request, call);
    const end = await begin(backend, call, act);
    try {
      const response = await handler.run(request, call);
      await end?.({ outcome: 'done' });
      return response;
    } catch (error) {
      if (!end) backend.audit.refused(call, act, error);
      await end?.(failure(error));
      throw error;
    }
  };
  return { ...handler, run };
}

/**
 * The snapshot is the only audited method that streams its response. It sends no data before the
 * first entry is written. The second one says whether the stream was sent completely.
 */
function stream(handler: StreamHandler, backend: Backend): StreamHandler {
  return {
    ...handler,
    async *run(requests, call) {
      const end = await begin(backend, call, describeAct(handler.method, {})!);
      let result: Parameters<EndAct>[0] = { outcome: 'refused', reason: 'broken off' };
      try {
        yield* handler.run(requests, call);
        result = { outcome: 'done' };
      } catch (error) {
        result = failure(error);
        throw error;
      } finally {
        await end?.(result);
      }
    },
  };
}

/** Writes the first entry of an act that needs two. Refuses callers that are not operators. */
async function begin(backend: Backend, call: Call, act: Act): Promise<EndAct | undefined> {
  if (act.kind !== 'around') return undefined;
  try {
    backend.requireOperator(call);
  } catch (error) {
    backend.audit.refused(call, act, error);
    throw error;
  }
  return backend.audit.begin(call, act);
}

function failure(error: unknown): Parameters<EndAct>[0] {
  const { message, outcome } = HoldfastError.from(error);
  return { outcome: outcome === 'unknown' ? 'unknown' : 'refused', reason: message };
}
