/** The answer of the database to one request, and the errors for its refusals. */
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { Json, ResultJson } from './encode.ts';
import type { Reply } from './request-batcher.ts';
import { TXN_BYTES_MAX } from './weigh.ts';

/** The answer to one request of a batch: its result, or in `e` the code of its refusal. */
export interface ItemAnswer extends ResultJson {
  readonly e?: string;
  readonly v?: number;
  readonly l?: string;
  readonly h?: number;
  readonly ttl?: number;
  readonly left?: number;
  readonly keys?: readonly string[];
  readonly ids?: readonly string[];
  readonly size?: number;
  readonly alarms?: number;
  readonly version?: string;
}

/** Returns the reply, or throws if the request was refused. */
export function accept(reply: Reply<ItemAnswer>, json: Json): Reply<ItemAnswer> {
  const { head, answer } = reply;
  switch (answer.e) {
    case undefined:
      return reply;
    case 'lease-not-found': {
      const id = BigInt(answer.l ?? String(json.id ?? 0));
      throw new HoldfastError('lease-not-found', `lease ${id.toString(16)} does not exist`);
    }
    case 'lease-exists':
      throw new HoldfastError('lease-exists', 'a lease with this id already exists');
    case 'key-not-found': {
      const message = 'a put that keeps the present value or lease needs a key that exists';
      throw new HoldfastError('key-not-found', message);
    }
    case 'compacted': {
      const compactRevision = head.compacted;
      const message = `revision ${answer.v} has been compacted; the oldest readable is ${compactRevision}`;
      throw new HoldfastError('compacted', message, { compactRevision });
    }
    case 'future-revision': {
      const message = `revision ${answer.v} does not exist yet; the newest is ${head.h}`;
      throw new HoldfastError('future-revision', message);
    }
    case 'no-space':
      throw new HoldfastError(
        'no-space',
        'the space alarm is on: delete, compact, then disarm the alarm',
      );
    case 'too-large':
      throw invalidArgument(
        `a transaction that writes or is nested may read and delete ${TXN_BYTES_MAX} bytes, about 100,000 short keys: ` +
          'delete smaller ranges, and read in another request',
      );
    default:
      throw new HoldfastError('internal', `the database answered "${answer.e}"`);
  }
}
