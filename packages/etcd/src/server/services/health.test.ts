import { expect, test } from 'vitest';
import { refusedCall, ServerFixture } from '../../../test/security/server-fixture.ts';
import { HealthService } from '../../wire/messages/methods.ts';
import { Availability } from '../availability.ts';
import type { Call } from '../call.ts';
import { healthService } from './health.ts';

class CountedAvailability extends Availability {
  listeners = 0;

  override onChange(listener: () => void): () => void {
    this.listeners++;
    const removeListener = super.onChange(listener);
    return () => {
      this.listeners--;
      removeListener();
    };
  }
}

async function* once(request: object): AsyncGenerator<never> {
  yield request as never;
}

test('Watch reports each change, and removes its listener when the call ends', async () => {
  const availability = new CountedAvailability();
  const handler = healthService(availability).find(({ kind }) => kind === 'stream');
  if (handler?.kind !== 'stream') throw new Error('Health has a stream');
  const over = new AbortController();
  const call = { signal: over.signal } as Call;
  const responses = handler.run(once({ service: '' }), call)[Symbol.asyncIterator]();
  expect((await responses.next()).value).toEqual({ status: 1 });
  const next = responses.next();
  availability.setHasStore(false);
  expect((await next).value).toEqual({ status: 2 });
  // A change before the client asks for the next response is reported, too.
  availability.setHasStore(true);
  expect((await responses.next()).value).toEqual({ status: 1 });
  expect(availability.listeners).toBe(1);
  const last = responses.next();
  over.abort(new Error('the client left'));
  await expect(last).rejects.toThrow('the client left');
  expect(availability.listeners).toBe(0);
});

test('an unknown service is an error for Check, and a status for Watch', async () => {
  await using fixture = await ServerFixture.open();
  const client = fixture.client();
  const known = await client.unary(HealthService.Check, { service: 'etcdserverpb.KV' });
  expect(known).toEqual({ status: 1 });
  const denial = await refusedCall(client, HealthService.Check, { service: 'other' });
  expect(denial).toEqual({ code: 5, message: 'unknown service other' });
  const watch = client.stream(HealthService.Watch);
  watch.send({ service: 'other' });
  expect((await watch.responses()[Symbol.asyncIterator]().next()).value).toEqual({ status: 3 });
});
