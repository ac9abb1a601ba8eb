/** Tests the OpenTelemetry spans that clients and guards create. */

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { SpanStatusCode, trace } from '@opentelemetry/api';
import { type ReadableSpan, SimpleSpanProcessor } from '@opentelemetry/sdk-trace';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { registerSpans } from '#support/spans.ts';
import { eventually, turn } from '#support/waiting.ts';
import type { Backend } from '../backend/contract.ts';
import { openMemoryBackend } from '../backend/memory.ts';
import { ManualClock } from '../base/clock.ts';
import { connect, type LockClient, type LockClientOptions } from '../client/client.ts';
import { guardFiles } from '../guard/file/index.ts';
import { GrantVerifier } from '../guard/grants/grant-verifier.ts';
import { HoldfastError } from '../model/errors.ts';
import { openTelemetry } from './opentelemetry.ts';

const held = (token: number) => ({ lock: 'r', token });

const spans = registerSpans();
const tracer = openTelemetry();

let backend: Backend;
const closing: (() => Promise<unknown>)[] = [];

beforeEach(async () => {
  backend = openMemoryBackend();
  spans.clear();
});

afterEach(async () => {
  for (const close of closing.splice(0).reverse()) await close();
  await backend.close();
});

async function clientOn(
  target: string | Backend,
  options: LockClientOptions = {},
): Promise<LockClient> {
  const client = await connect(target, { tracer, ...options });
  closing.push(() => client.close());
  return client;
}

function only(name: string): ReadableSpan {
  const found = spans.named(name);
  expect(found.map((span) => span.name)).toEqual([name]);
  return found[0]!;
}

const idOf = (span: ReadableSpan): string => span.spanContext().spanId;
const traceOf = (span: ReadableSpan): string => span.spanContext().traceId;

describe('a lock', () => {
  test('creates an acquire span and a hold span, and the callback runs inside the hold span', async () => {
    const locks = await clientOn(backend);
    const token = await locks.withLock('orders/42', async (grant) => {
      await pause(5);
      trace.getTracer('user').startSpan('work').end();
      return grant.token;
    });
    const acquire = only('holdfast.acquire');
    expect(acquire.attributes).toMatchObject({
      'holdfast.resource': 'orders/42',
      'holdfast.primitive': 'lock',
      'holdfast.backend': 'memory',
      'holdfast.result': 'acquired',
      'holdfast.token': token,
    });
    expect(acquire.attributes['holdfast.wait_ms']).toBeGreaterThanOrEqual(0);
    const hold = only('holdfast.hold');
    expect(hold.attributes).toMatchObject({
      'holdfast.resource': 'orders/42',
      'holdfast.token': token,
      'holdfast.reason': 'released',
    });
    expect(hold.status.code).toBe(SpanStatusCode.UNSET);
    const work = only('work');
    expect(work.parentSpanContext?.spanId).toBe(idOf(hold));
    expect(traceOf(work)).toBe(traceOf(hold));
  });

  test("creates its spans as children of the caller's span", async () => {
    const locks = await clientOn(backend);
    const outer = tracer.start('outer');
    await tracer.within(outer, () => locks.withLock('a', () => undefined));
    outer.end();
    const parent = idOf(only('outer'));
    expect(only('holdfast.acquire').parentSpanContext?.spanId).toBe(parent);
    expect(only('holdfast.hold').parentSpanContext?.spanId).toBe(parent);
  });

  test('records `busy` or `not-acquired` on the acquire span if someone else holds it', async () => {
    const locks = await clientOn(backend);
    const holder = await connect(backend);
    await holder.acquire('a');
    expect(await locks.tryAcquire('a')).toBeUndefined();
    await expect(locks.acquire('a', { waitTimeout: 30 })).rejects.toThrow(
      'Timed out waiting for "a"',
    );
    const [tried, waited] = spans.named('holdfast.acquire');
    expect(tried?.attributes['holdfast.result']).toBe('busy');
    expect(tried?.status.code).toBe(SpanStatusCode.UNSET);
    expect(waited?.attributes['holdfast.result']).toBe('not-acquired');
    expect(waited?.attributes['holdfast.wait_ms']).toBeGreaterThanOrEqual(29);
    expect(waited?.status.code).toBe(SpanStatusCode.ERROR);
    expect(spans.named('holdfast.hold')).toEqual([]);
    await holder.close();
  });

  test('records renewals as span events, and a lost lock as an error', async () => {
    const clock = new ManualClock();
    const locks = await clientOn(backend, { clock });
    const grant = await locks.acquire('a');
    for (let second = 0; second < 20; second++) {
      clock.advance(1_000);
      await turn();
    }
    grant.ensureHeld();
    await backend.end(grant.session.id);
    clock.advance(5_000);
    await eventually(() => spans.named('holdfast.hold').length === 1, 'the hold to end');
    const hold = only('holdfast.hold');
    const renewals = hold.events.filter((event) => event.name === 'holdfast.renew');
    expect(renewals.length).toBeGreaterThanOrEqual(2);
    expect(renewals[0]?.attributes?.['holdfast.late']).toBe(false);
    expect(hold.attributes['holdfast.reason']).toBe('revoked');
    expect(hold.status.code).toBe(SpanStatusCode.ERROR);
  });

  test.each(['onStart', 'onEnd'] as const)(
    'is acquired and released even though %s of a span processor throws',
    async (hook) => {
      const broken = vi.spyOn(SimpleSpanProcessor.prototype, hook).mockImplementation(() => {
        throw new Error('a broken span processor');
      });
      closing.push(async () => broken.mockRestore());
      const locks = await clientOn(backend);
      expect(await locks.withLock('a', () => 'ran')).toBe('ran');
      expect(broken).toHaveBeenCalled();
      expect(await locks.tryAcquire('a')).toBeDefined();
    },
  );

  test('creates no spans if the client has no tracer', async () => {
    const locks = await connect(backend);
    await locks.withLock('a', () => undefined);
    await locks.close();
    expect(spans.all()).toEqual([]);
  });
});

test('every lock-like primitive creates an acquire span and a hold span', async () => {
  const locks = await clientOn(backend);
  await locks.readWriteLock('rw').withReadLock(() => undefined);
  await locks.readWriteLock('rw').withWriteLock(() => undefined);
  await locks.semaphore('s', 2).run(() => undefined);
  await locks.withLock(['m', 'n'], () => undefined);
  await locks.election('e').run(() => undefined);
  const kinds = (name: string): unknown[] =>
    spans.named(name).map((span) => span.attributes['holdfast.primitive']);
  const expected = ['read-write-lock', 'read-write-lock', 'semaphore', 'multi-lock', 'election'];
  expect(kinds('holdfast.acquire')).toEqual(expected);
  expect(kinds('holdfast.hold')).toEqual(expected);
});

test("`tracer.fields()` returns the active span's `traceparent` header", () => {
  const outer = tracer.start('outer');
  const fields = tracer.within(outer, () => tracer.fields());
  outer.end();
  const span = only('outer');
  expect(fields).toEqual([['traceparent', `00-${traceOf(span)}-${idOf(span)}-01`]]);
  expect(tracer.fields()).toEqual([]);
});

test('a guard creates a span for each token check, with the high-water mark if it rejects the token', async () => {
  const path = mkdtempSync(join(tmpdir(), 'holdfast-spans-'));
  const guard = await guardFiles(path, { lock: 'r', tracer });
  try {
    await guard.withFence(held(34), (dir) => dir.write('a', 'new'));
    const error = await guard
      .withFence(held(33), (dir) => dir.write('a', 'old'))
      .catch((caught: unknown) => caught);
    expect(HoldfastError.is(error, 'stale-token')).toBe(true);
    await guard.withFence('nonsense', (dir) => dir.write('a', 'x')).catch(() => {});
    const [admitted, refused, invalid] = spans.named('holdfast.guard.check');
    expect(admitted?.attributes).toMatchObject({
      'holdfast.guard': 'file',
      'holdfast.token': 34,
      'holdfast.result': 'accepted',
    });
    expect(refused?.attributes).toMatchObject({
      'holdfast.token': 33,
      'holdfast.mark': 34,
      'holdfast.result': 'stale-token',
    });
    expect(refused?.status.code).toBe(SpanStatusCode.ERROR);
    expect(invalid?.attributes['holdfast.result']).toBe('invalid-token');
  } finally {
    await guard.close();
    rmSync(path, { recursive: true, force: true });
  }
});

test('a guard creates one span for each lock in a grant', async () => {
  const verifier = new GrantVerifier('postgres', { tracer });
  const [first, second] = await verifier.verify({ lock: ['b', 'a'], token: 5 });
  verifier.reportAccepted(first!);
  verifier.reportRejected(second!, { token: 9 });
  const found = spans.named('holdfast.guard.check').map(({ attributes }) => attributes);
  expect(found).toMatchObject([
    { 'holdfast.resource': 'a', 'holdfast.result': 'accepted' },
    { 'holdfast.resource': 'b', 'holdfast.result': 'stale-token' },
  ]);
});
