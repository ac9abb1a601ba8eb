import { expect, test } from 'vitest';
import type { Attributes, Span, Tracer } from '../../../holdfast/src/base/tracer.ts';
import { HoldfastError } from '../../../holdfast/src/model/errors.ts';
import { WatchService } from '../wire/messages/methods.ts';
import type { StreamCall } from '../wire/net/server/grpc-server.ts';
import type { Call } from './call.ts';
import type { StreamHandler } from './services/service.ts';
import { traced } from './tracing.ts';

const CALL = { header: (name: string) => `the ${name}` } as Call;
const STARTED = 'start etcdserverpb.Watch/Watch from the traceparent';
const DENIED = new HoldfastError('permission-denied', 'denied');

/** Records what happens to its spans. A span is active only during the synchronous part of `within`. */
class RecordingTracer implements Tracer {
  readonly steps: unknown[] = [];
  isActive = false;

  readonly start: Tracer['start'] = (name, options) => {
    this.steps.push(`start ${name} from ${options?.from?.('traceparent')}`);
    return {
      set: (attributes: Attributes) => this.steps.push(attributes['rpc.grpc.status_code']),
      event: () => {},
      fail: (error: unknown) => this.steps.push(error),
      end: () => this.steps.push('end'),
    };
  };

  within<T>(_span: Span, work: () => T): T {
    this.isActive = true;
    try {
      return work();
    } finally {
      this.isActive = false;
    }
  }

  fields(): [] {
    return [];
  }
}

function trace(
  tracer: Tracer,
  parts: Partial<Pick<StreamHandler, 'run' | 'runOnFrames'>>,
): StreamHandler {
  const handler: StreamHandler = {
    kind: 'stream',
    method: WatchService.Watch,
    run: none,
    ...parts,
  };
  return traced(new Map([['watch', handler]]), tracer).get('watch') as StreamHandler;
}

async function* none(): AsyncGenerator<never> {}

test('the span of a stream is active for each response, and ends after the last one', async () => {
  const tracer = new RecordingTracer();
  async function* run(): AsyncGenerator<object> {
    for (const at of [1, 2]) yield { at, isActive: tracer.isActive };
  }
  for await (const response of trace(tracer, { run }).run(none(), CALL)) {
    tracer.steps.push(response);
  }
  const responses = [1, 2].map((at) => ({ at, isActive: true }));
  expect(tracer.steps).toEqual([STARTED, ...responses, 0, 'end']);
});

test('the error of a stream reaches both the client and the span', async () => {
  const tracer = new RecordingTracer();
  async function* run(): AsyncGenerator<object> {
    yield {};
    throw DENIED;
  }
  const responses = trace(tracer, { run }).run(none(), CALL)[Symbol.asyncIterator]();
  await responses.next();
  await expect(responses.next()).rejects.toBe(DENIED);
  expect(tracer.steps).toEqual([STARTED, 7, DENIED, 'end']);
});

test('when the client leaves a stream, the handler cleans up before the span ends', async () => {
  const tracer = new RecordingTracer();
  async function* run(): AsyncGenerator<object> {
    try {
      for (;;) yield {};
    } finally {
      tracer.steps.push('cleanup');
    }
  }
  for await (const _ of trace(tracer, { run }).run(none(), CALL)) break;
  expect(tracer.steps).toEqual([STARTED, 'cleanup', 0, 'end']);
});

test('a stream on frames has one span with its result', async () => {
  const tracer = new RecordingTracer();
  const runOn = (runOnFrames: () => Promise<void>): Promise<void> =>
    trace(tracer, { runOnFrames }).runOnFrames!({} as StreamCall, CALL);
  await runOn(async () => void tracer.steps.push({ isActive: tracer.isActive }));
  expect(tracer.steps.splice(0)).toEqual([STARTED, { isActive: true }, 0, 'end']);
  await expect(runOn(() => Promise.reject(DENIED))).rejects.toBe(DENIED);
  expect(tracer.steps).toEqual([STARTED, 7, DENIED, 'end']);
});
