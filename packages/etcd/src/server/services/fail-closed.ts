/** Rejects calls while the server can't confirm that its permissions are up to date. */
import type { Method } from '../../wire/messages/descriptor.ts';
import { ElectionService, KVService as KV, LockService } from '../../wire/messages/methods.ts';
import { plainRpcError, UNAVAILABLE } from '../../wire/messages/status.ts';
import { STORE_LOST } from '../availability.ts';
import type { Backend } from '../backend.ts';
import type { Call } from '../call.ts';
import type { Handler, StreamHandler, UnaryHandler } from './service.ts';

/**
 * `checkedKv` already covers the keys that these methods read and write, so we don't need to
 * confirm permissions first.
 */
const CHECKED_BY_STORE = new Set<Method>([
  KV.Range,
  KV.Put,
  KV.DeleteRange,
  KV.Txn,
  LockService.Lock,
  ElectionService.Campaign,
]);

export function failClosed(handler: Handler, backend: Backend): Handler {
  return handler.kind === 'unary' ? unary(handler, backend) : stream(handler, backend);
}

function unary(
  handler: UnaryHandler,
  { availability, accessMonitor, admission, kv }: Backend,
): UnaryHandler {
  const mustConfirm = !kv.synchronous && !CHECKED_BY_STORE.has(handler.method);
  return {
    ...handler,
    run(request, call) {
      availability.requireStore();
      if (!mustConfirm) return handler.run(request, call);
      return admission
        .cheap(call, () => accessMonitor.confirm())
        .then(() => handler.run(request, call));
    },
  };
}

function stream(handler: StreamHandler, { availability }: Backend): StreamHandler {
  const { run, runOnFrames } = handler;
  return {
    ...handler,
    run(requests, call) {
      availability.requireStore();
      return run(requests, call);
    },
    runOnFrames:
      runOnFrames &&
      (async (frames, call) => {
        try {
          availability.requireStore();
          await runOnFrames(frames, call);
        } catch (error) {
          throw error === STORE_LOST ? endOfStream(call) : error;
        }
      }),
  };
}

/** etcd's Go client gives up its watches at "no leader". Like etcd, the server sends that only to clients that ask for it. */
function endOfStream(call: Call): Error {
  if (call.header('hasleader') === 'true') return STORE_LOST;
  return plainRpcError(UNAVAILABLE, "The server can't reach its store.", 'unavailable');
}
