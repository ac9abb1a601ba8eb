/** Tests the object store guard, including stores and gateways that misbehave. */

import { setTimeout as pause } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { useHandle } from '#support/guards/handle-error.ts';
import { markOf } from '#support/marks.ts';
import { ObjectServer } from '#support/servers/object-server.ts';
import { ManualClock } from '../../base/clock.ts';
import { systemRandom } from '../../base/node/system.ts';
import { HoldfastError } from '../../model/errors.ts';
import { INLINE_BYTES_MAX, PROBE_BYTES } from './bucket.ts';
import { guardObjects, type ObjectGuard } from './index.ts';

const held = (token: number) => ({ lock: 'r', token });

let server: ObjectServer;
beforeEach(async () => {
  server = await ObjectServer.start();
});
afterEach(async () => await server.close());

const open = (): Promise<ObjectGuard> => guardObjects({ url: server.url }, { lock: 'r' });
/** Pads a string with spaces, so that it's too large to be stored inline. */
const large = (content: string): string => content.padEnd(INLINE_BYTES_MAX + 1);
/** Returns an object's content, without any padding from `large`. */
const text = async (guard: ObjectGuard, name: string): Promise<string | undefined> =>
  (await guard.peek(name))?.toString().trimEnd();
const mark = (guard: ObjectGuard, name: string): Promise<number> =>
  markOf((grant) => guard.withFence(grant, (objects) => objects.read(name)));

describe('the object store guard', () => {
  it('rejects writes and deletes with an older token, even after the content was deleted', async () => {
    const guard = await open();
    await guard.withFence(held(33), (objects) => objects.write('reports/a', 'one'));
    await guard.withFence({ lock: 'r', token: 34, holder: 'worker-2' }, (objects) =>
      objects.write('reports/a', 'two'),
    );
    await expect(
      guard.withFence(held(33), (objects) => objects.write('reports/a', 'late')),
    ).rejects.toThrow(
      /^Stale fencing token 33: this resource has already seen token 34 from a newer lock holder \(worker-2 at/,
    );
    expect(await text(guard, 'reports/a')).toBe('two');
    await guard.withFence(held(34), (objects) => objects.delete('reports/a'));
    expect(await guard.peek('reports/a')).toBeUndefined();
    await expect(
      guard.withFence(held(33), (objects) => objects.write('reports/a', 'late')),
    ).rejects.toMatchObject({
      code: 'stale-token',
    });
    expect(await mark(guard, 'reports/a')).toBe(34);
  });

  it('rejects older holders after a read with a grant', async () => {
    const guard = await open();
    await guard.withFence(held(33), (objects) => objects.write('f', 'one'));
    expect(await guard.withFence(held(34), (objects) => objects.read('f'))).toEqual(
      Buffer.from('one'),
    );
    await expect(
      guard.withFence(held(33), (objects) => objects.write('f', 'late')),
    ).rejects.toMatchObject({ code: 'stale-token' });
  });

  it("rejects older holders after a newer holder has read, even if the object doesn't exist yet", async () => {
    const guard = await open();
    await guard.withFence(held(33), (objects) => objects.write('f', 'one'));
    await guard.withFence(held(34), (objects) => objects.read('f'));
    await expect(
      guard.withFence(held(33), (objects) => objects.write('f', 'late')),
    ).rejects.toMatchObject({ code: 'stale-token' });
    await expect(guard.withFence(held(33), (objects) => objects.read('f'))).rejects.toMatchObject({
      code: 'stale-token',
    });
    expect(await text(guard, 'f')).toBe('one');
    const once = { rule: 'single-use' } as const;
    await guard.withFence(held(34), (objects) => objects.write('f', 'two', once));
    await guard.withFence(held(34), (objects) => objects.read('f'));
    await expect(
      guard.withFence(held(34), (objects) => objects.write('f', 'x', once)),
    ).rejects.toMatchObject({ code: 'stale-token' });
    expect(await text(guard, 'f')).toBe('two');
    // A read also fences an object that doesn't exist yet.
    await guard.withFence(held(7), (objects) => objects.read('new'));
    expect(await guard.peek('new')).toBeUndefined();
    await guard.withFence(held(7), (objects) => objects.write('new', 'x'));
    await guard.withFence(held(8), (objects) => objects.read('new'));
    expect(await guard.peek('new')).toEqual(Buffer.from('x'));
    expect(await mark(guard, 'new')).toBe(8);
    await expect(
      guard.withFence(held(6), (objects) => objects.write('new', 'late')),
    ).rejects.toMatchObject({ code: 'stale-token' });
  });

  it('accepts a reader of a read-write lock, and then rejects older writers', async () => {
    const kind = 'read-write-lock';
    const guard = await guardObjects({ url: server.url }, { lock: 'r', kind });
    await guard.withFence({ lock: 'r', kind, mode: 'read', token: 8 }, (objects) =>
      objects.read('f'),
    );
    const pointer = server.objects.get('f');
    await guard.withFence({ lock: 'r', kind, mode: 'read', token: 7 }, (objects) =>
      objects.read('f'),
    );
    // A read must not rewrite the pointer, or many readers would compete for it.
    expect(server.objects.get('f')).toBe(pointer);
    const late = guard.withFence({ lock: 'r', kind, mode: 'write', token: 6 }, (objects) =>
      objects.write('f', 'late'),
    );
    await expect(late).rejects.toMatchObject({ code: 'stale-token' });
  });

  it('rejects names that escape the bucket, are reserved, or could be normalized to another name', async () => {
    const guard = await open();
    const before = [...server.objects.keys()];
    for (const name of [
      '../other/f',
      'a/../../f',
      '..',
      './f',
      'a/.',
      '.holdfast/lock',
      '',
      'a/',
      '/a',
      'a//b',
      'a\\',
      'a\0',
    ]) {
      const invalid = { code: 'invalid-argument' };
      await expect(
        guard.withFence(held(1), (objects) => objects.write(name, 'x')),
        name,
      ).rejects.toMatchObject(invalid);
      await expect(
        guard.withFence(held(1), (objects) => objects.delete(name)),
        name,
      ).rejects.toMatchObject(invalid);
    }
    expect([...server.objects.keys()]).toEqual(before);
  });

  it('never reuses an ETag for an object, even if its old content comes back (ABA)', async () => {
    const guard = await open();
    for (const content of ['A', 'B', 'A'])
      await guard.withFence(held(5), (objects) => objects.write('f', content));
    const tags = server.writes.filter(({ key }) => key === 'f').map(({ etag }) => etag);
    expect(new Set(tags).size).toBe(3);
  });

  it('reports content that was deleted without going through the guard', async () => {
    const guard = await open();
    await guard.withFence(held(1), (objects) => objects.write('f', large('one')));
    const { content } = (await (await fetch(`${server.url}/f`)).json()) as {
      content: { key: string };
    };
    await fetch(`${server.url}/${content.key}`, { method: 'DELETE' });
    await expect(guard.peek('f')).rejects.toMatchObject({ code: 'corrupt' });
  });

  it('deletes content that has been replaced', async () => {
    const guard = await open();
    for (let i = 1; i < 5; i++)
      await guard.withFence(held(i), (objects) => objects.write('f', large(String(i))));
    await expect(
      guard.withFence(held(1), (objects) => objects.write('f', large('x'))),
    ).rejects.toMatchObject({
      code: 'stale-token',
    });
    expect([...server.objects.keys()]).toHaveLength(3);
  });

  /** Opens a guard behind a gateway that changes the ETag of any response that it compresses. */
  const behindGateway = (
    etag: string,
    compresses: (request: Request) => boolean,
  ): Promise<ObjectGuard> => {
    const send = async (request: Request): Promise<Response> => {
      const answer = await fetch(request);
      if (request.method !== 'GET' || !compresses(request)) return answer;
      return new Response(answer.body, { status: answer.status, headers: etag ? { etag } : {} });
    };
    return guardObjects({ url: server.url, fetch: send }, { lock: 'r' });
  };

  it.each([
    ['GET', 503],
    ['PUT', 429],
  ])('retries a %s when a busy store responds with %i', async (method, status) => {
    let refusals = 0;
    const send = async (request: Request): Promise<Response> => {
      const isRejected = request.method === method && request.url.endsWith('/f') && refusals++ < 2;
      return isRejected ? new Response('', { status }) : await fetch(request);
    };
    const guard = await guardObjects({ url: server.url, fetch: send }, { lock: 'r' });
    await guard.withFence(held(1), (objects) => objects.write('f', 'one'));
    expect(await text(guard, 'f')).toBe('one');
  });

  it("doesn't mistake a 429 for a rejected ETag when it probes the store", async () => {
    const send = async (request: Request): Promise<Response> =>
      request.headers.get('if-match') === '"0"'
        ? new Response('', { status: 429 })
        : fetch(request);
    const opening = guardObjects({ url: server.url, fetch: send }, { lock: 'r' });
    await expect(opening).rejects.toMatchObject({ code: 'unavailable' });
  });

  it('asks gateways not to compress', async () => {
    const guard = await behindGateway(
      '',
      ({ headers }) => headers.get('accept-encoding') !== 'identity',
    );
    for (const token of [1, 2])
      await guard.withFence(held(token), (objects) => objects.write('f', String(token)));
    expect(await text(guard, 'f')).toBe('2');
  });

  it.each(['', 'W/"1"'])("rejects a write if the object's ETag is %j", async (etag) => {
    const guard = await behindGateway(etag, ({ url }) => url.endsWith('/f'));
    await guard.withFence(held(1), (objects) => objects.write('f', 'one'));
    const unsuitable = { code: 'unsupported', outcome: 'rejected' };
    await expect(
      useHandle(guard, held(2), (objects) => objects.write('f', 'two')),
    ).rejects.toMatchObject(unsuitable);
    expect(await text(guard, 'f')).toBe('one');
    await expect(behindGateway(etag, () => true)).rejects.toMatchObject(unsuitable);
  });

  it('rejects a gateway at startup even if it only compresses responses as long as the largest pointer', async () => {
    const content = 'x'.repeat(INLINE_BYTES_MAX);
    const guard = await open();
    // A pointer grows with each write, until its list of earlier nonces is full.
    for (let i = 0; i < 70; i++)
      await guard.withFence(held(1), (objects) => objects.write('f', content));
    const sizeOf = (name: string): number => server.objects.get(name)?.body.length ?? 0;
    const opening = behindGateway(
      'W/"1"',
      ({ url }) => sizeOf(url.slice(server.url.length + 1)) >= sizeOf('f'),
    );
    await expect(opening).rejects.toMatchObject({ code: 'unsupported' });
  });

  it('extends the timeout for a large upload', async () => {
    const slow = async (request: Request): Promise<Response> => {
      const { byteLength } = await request.clone().arrayBuffer();
      if (byteLength > 500_000) await pause(5_100, undefined, { signal: request.signal });
      return await fetch(request);
    };
    const store = { url: server.url, fetch: slow, timeout: 5_000 };
    const guard = await guardObjects(store, { lock: 'r' });
    await guard.withFence(held(5), (objects) => objects.write('f', 'x'.repeat(1_000_000)));
  });

  describe('behind a gateway that briefly returns 404', () => {
    /** Each pattern, in order, fails the next request that has the given method and a matching URL. */
    const failures: RegExp[] = [];
    const openBehindGateway = (method: string): Promise<ObjectGuard> => {
      const send = async (request: Request): Promise<Response> => {
        if (request.method !== method || !failures[0]?.test(request.url)) return fetch(request);
        failures.shift();
        return new Response('<Error><Code>NoSuchBucket</Code></Error>', { status: 404 });
      };
      return guardObjects({ url: server.url, fetch: send }, { lock: 'r' });
    };

    it('stores the content and the pointer', async () => {
      const guard = await openBehindGateway('PUT');
      await guard.withFence(held(5), (objects) => objects.write('f', large('one')));
      failures.push(/f\/5-/, /f$/);
      await guard.withFence(held(5), (objects) => objects.write('f', large('two')));
      expect(failures).toEqual([]);
      expect(await text(guard, 'f')).toBe('two');
    });

    it('does not report that an object is missing', async () => {
      const guard = await openBehindGateway('GET');
      await guard.withFence(held(5), (objects) => objects.write('f', large('one')));
      failures.push(/f$/, /f\/5-/);
      expect(await text(guard, 'f')).toBe('one');
      expect(failures).toEqual([]);
      failures.push(...Array<RegExp>(1_000).fill(/f$/));
      const error = { code: 'unavailable', message: expect.stringContaining('404 NoSuchBucket') };
      await expect(guard.peek('f')).rejects.toMatchObject(error);
      failures.length = 0;
    });
  });

  it.each([
    ['503', 'responded to PUT with 503', 13],
    ['silence', "didn't respond", 2],
  ])(
    'gives up after a minute and says why when the store responds to writes with %s',
    async (answer, reason, attempts) => {
      const clock = new ManualClock();
      // This clock skips every backoff.
      const wakeAt = (atMs: number, wake: () => void): (() => void) => {
        const cancel = clock.wakeAt(atMs, wake);
        setImmediate(() => clock.advanceTo(atMs));
        return cancel;
      };
      const quick = {
        now: () => clock.now(),
        wall: () => clock.wall(),
        uptime: () => clock.uptime(),
        wakeAt,
      };
      let writes: number | undefined;
      const send = async (request: Request): Promise<Response> => {
        if (writes === undefined || request.method !== 'PUT') return await fetch(request);
        writes++;
        if (answer === '503') return new Response('', { status: 503 });
        clock.advance(30_000);
        throw new Error('no response');
      };
      const store = { url: server.url, fetch: send };
      // Without jitter, each backoff has its full length.
      const random = { ...systemRandom, next: () => 0 };
      const guard = await guardObjects(store, { lock: 'r', clock: quick, random });
      for (const [work, outcome] of [
        // A large write fails before it sends the pointer, but a small write's first PUT is its commit.
        [() => useHandle(guard, held(5), (objects) => objects.write('f', large('x'))), 'rejected'],
        [() => useHandle(guard, held(5), (objects) => objects.write('f', 'x')), 'unknown'],
        [() => useHandle(guard, held(5), (objects) => objects.read('f')), 'unknown'],
      ] as const) {
        writes = 0;
        const message = expect.stringContaining(reason);
        await expect(work()).rejects.toMatchObject({ code: 'unavailable', message, outcome });
        expect(writes).toBe(attempts);
      }
    },
  );

  it('rejects stores that ignore some or all write conditions', async () => {
    server.faults.ignoreConditions = true;
    await expect(open()).rejects.toMatchObject({ code: 'unsupported' });
    server.faults.ignoreConditions = false;
    server.faults.ignoreIfMatch = true;
    await expect(open()).rejects.toThrow('If-Match');
  });

  it("rejects a store whose conditional writes aren't atomic", async () => {
    server.faults.writeDelayMs = 20;
    await expect(open()).rejects.toThrow('concurrent writes');
    expect([...server.objects.keys()]).toEqual([]);
  });

  it.each([
    ["it accepted If-Match for an object that doesn't exist", '0', 200],
    ['it rejected a new object', '1', 412],
    ['it ignores If-None-Match', '2', 200],
    ['it ignores If-Match', '3', 200],
    ['it rejected a write with the correct ETag', '4', 412],
    ['an outdated ETag still matches', '5', 200],
    // Here, the store confirms the write but keeps the previous content.
    ["a read didn't return what was last written", '4', 200],
  ])('rejects a store with just one flaw: %s', async (why, digit, status) => {
    const send = async (request: Request): Promise<Response> => {
      const body = await request.clone().text();
      if (body === digit.repeat(PROBE_BYTES)) return new Response('', { status });
      return body === '5'.repeat(PROBE_BYTES)
        ? new Response('', { status: 412 })
        : await fetch(request);
    };
    const opening = guardObjects({ url: server.url, fetch: send }, { lock: 'r' });
    const unsuitable = { code: 'unsupported', message: expect.stringContaining(why) };
    await expect(opening).rejects.toMatchObject(unsuitable);
    expect([...server.objects.keys()]).toEqual([]);
  });

  it("stores bytes unchanged, and rejects data that isn't a string or bytes", async () => {
    const guard = await open();
    const parsed = guard.withFence(held(9), (objects) =>
      objects.write('f', { paid: true } as never),
    );
    await expect(parsed).rejects.toMatchObject({ code: 'invalid-argument' });
    expect(await mark(guard, 'f')).toBe(0);
    await guard.withFence(held(5), (objects) =>
      objects.write('f', Uint8Array.of(1, 0xff, 0, 2).subarray(1, 3)),
    );
    expect(await guard.peek('f')).toEqual(Buffer.of(0xff, 0));
  });

  it('pins one backend ID for all names', async () => {
    const write = async (backendId: string, name: string) =>
      (await open()).withFence({ ...held(5), backendId }, (objects) => objects.write(name, 'x'));
    await write('real', 'old');
    await expect(write('other', 'new')).rejects.toMatchObject({ code: 'backend-mismatch' });
    await write('real', 'new');
  });

  it("can't be opened for a semaphore", async () => {
    const options = { lock: 'r', kind: 'semaphore' as 'lock' };
    await expect(guardObjects({ url: server.url }, options)).rejects.toThrow('Use a lock');
  });

  it('rejects a name whose object was not written by a guard', async () => {
    const guard = await open();
    await fetch(`${server.url}/plain`, { method: 'PUT', body: 'mine' });
    await expect(
      guard.withFence(held(1), (objects) => objects.write('plain', 'x')),
    ).rejects.toMatchObject({
      code: 'unsupported',
    });
  });

  it('rejects a second lock for the same object, even from a guard with another prefix or URL', async () => {
    const url = server.url;
    const first = await guardObjects({ url }, { lock: 'a/{name}' });
    await first.withFence({ lock: 'a/eu/f', token: 5 }, (objects) =>
      objects.write('eu/f', 'first'),
    );
    const prefixed = await guardObjects({ url }, { lock: 'b/{name}', prefix: '.b/' });
    const below = await guardObjects({ url: `${url}/eu` }, { lock: '{name}' });
    for (const late of [
      useHandle(prefixed, { lock: 'b/eu/f', token: 6 }, (objects) =>
        objects.write('eu/f', 'second'),
      ),
      useHandle(below, { lock: 'f', token: 6 }, (objects) => objects.write('f', 'third')),
    ]) {
      await expect(late).rejects.toMatchObject({ code: 'wrong-lock', outcome: 'rejected' });
    }
    expect(await text(first, 'eu/f')).toBe('first');
  });
});

describe.each([
  { size: 'small', sized: (content: string) => content, keysPerObject: 1 },
  { size: 'large', sized: large, keysPerObject: 2 },
])('the object store guard with $size content', ({ sized, keysPerObject }) => {
  it("rejects an older holder's write, and leaves nothing of it behind", async () => {
    const guard = await open();
    await guard.withFence(held(34), (objects) => objects.write('f', sized('new')));
    const stale = useHandle(guard, held(33), (objects) => objects.write('f', sized('old')));
    await expect(stale).rejects.toMatchObject({ code: 'stale-token', outcome: 'rejected' });
    expect(await text(guard, 'f')).toBe('new');
    expect([...server.objects.keys()]).toHaveLength(1 + keysPerObject);
  });

  it("ends up with the highest token's content after a race, and never goes back to older content", async () => {
    const guard = await open();
    const tokens = Array.from({ length: 24 }, (_, i) => ((i * 5) % 24) + 1);
    await Promise.allSettled(
      tokens.map((token) =>
        guard.withFence(held(token), (objects) => objects.write('f', sized(String(token)))),
      ),
    );
    expect(await text(guard, 'f')).toBe('24');
    const moved = server.writes
      .filter(({ key, body }) => key === 'f' && body)
      .map(({ body }) => JSON.parse(String(body)).token);
    for (let i = 1; i < moved.length; i++) expect(moved[i]! >= moved[i - 1]!).toBe(true);
  });

  it('writes only once when responses are lost or the store asks for a retry', async () => {
    const guard = await open();
    server.faults.loseResponses = 3;
    server.faults.conflicts = 2;
    await guard.withFence(held(7), (objects) =>
      objects.write('f', sized('x'), { rule: 'single-use' }),
    );
    expect(await text(guard, 'f')).toBe('x');
    const moves = server.writes.filter(({ key }) => key === 'f');
    expect(moves.length).toBe(1);
  });

  it.each(['a failing read', 'a newer holder', 'a late request'])(
    'keeps content that may have been stored despite a lost response, after %s',
    async (trouble) => {
      const newer = await open();
      let isOn = false;
      let isOver = false;
      let late: Promise<unknown> | undefined;
      const send = async (request: Request): Promise<Response> => {
        const isPointer = request.url.endsWith('/f');
        if (isOver && trouble === 'a failing read' && isPointer && request.method === 'GET') {
          return new Response('', { status: 503 });
        }
        if (!isOn || !isPointer || request.method !== 'PUT') return await fetch(request);
        isOn = false;
        isOver = true;
        const again = request.clone();
        if (trouble === 'a late request') {
          late = new Promise((resolve) => setTimeout(resolve, 50)).then(() => fetch(again));
          throw new Error('no response');
        }
        await fetch(request);
        if (trouble !== 'a newer holder') return new Response('', { status: 500 });
        // The transport retries the request without the guard's knowledge.
        await newer.withFence(held(9), (objects) => objects.read('f'));
        return await fetch(again);
      };
      const guard = await guardObjects({ url: server.url, fetch: send }, { lock: 'r' });
      await guard.withFence(held(5), (objects) => objects.write('f', sized('old')));
      isOn = true;
      const ensureHeld = (): void => {
        if (isOver && trouble === 'a late request') throw new HoldfastError('lock-lost', 'lost');
      };
      const outcome = await guard
        .withFence({ ...held(5), ensureHeld }, (objects) => objects.write('f', sized('new')))
        .then(
          () => 'done',
          (error) => error.outcome,
        );
      expect(outcome).toBe(trouble === 'a newer holder' ? 'done' : 'unknown');
      await late;
      expect(await text(newer, 'f')).toBe('new');
    },
  );

  describe('behind a proxy that retries a write that was already applied', () => {
    /** Runs between the original request and its retry, to simulate other writers. */
    let meanwhile: (() => Promise<void>) | undefined;
    const openBehindProxy = async (): Promise<ObjectGuard> => {
      const send = async (request: Request): Promise<Response> => {
        const others = meanwhile;
        if (!others || request.method !== 'PUT' || !request.url.endsWith('/f')) {
          return await fetch(request);
        }
        meanwhile = undefined;
        const again = request.clone();
        await fetch(request);
        await others();
        return await fetch(again);
      };
      return await guardObjects({ url: server.url, fetch: send }, { lock: 'r' });
    };

    it('keeps the newer content when another write has replaced it meanwhile', async () => {
      const [guard, other] = [await openBehindProxy(), await open()];
      for (const [i, token] of [5, 5, 9].entries()) {
        meanwhile = () =>
          other.withFence(held(token), (objects) => objects.write('f', sized(`newer ${i}`)));
        await guard.withFence(held(5), (objects) => objects.write('f', sized('older')));
        expect(await text(guard, 'f')).toBe(`newer ${i}`);
      }
      // Only the lock and the newest version of the object are left.
      expect([...server.objects.keys()]).toHaveLength(1 + keysPerObject);
    });

    it('reports an unknown outcome if too many other writes came in between to tell whether it was applied', async () => {
      const [guard, other] = [await openBehindProxy(), await open()];
      meanwhile = async () => {
        for (let i = 0; i < 65; i++)
          await other.withFence(held(6 + i), (objects) => objects.read('f'));
      };
      const unknown = { code: 'conflict', outcome: 'unknown' };
      await expect(
        guard.withFence(held(5), (objects) => objects.write('f', sized('mine'))),
      ).rejects.toMatchObject(unknown);
      expect(await text(guard, 'f')).toBe('mine');
    });
  });

  it("works without delete permission, and doesn't retry a forbidden write", async () => {
    let forbidden = 0;
    const send = async (request: Request): Promise<Response> => {
      const isForbidden = request.method === 'PUT' && request.url.includes('/secret');
      if (isForbidden) forbidden++;
      const isAllowed = !isForbidden && request.method !== 'DELETE';
      return isAllowed ? await fetch(request) : new Response('', { status: 403 });
    };
    const guard = await guardObjects({ url: server.url, fetch: send }, { lock: 'r' });
    for (const content of ['one', 'two'])
      await guard.withFence(held(5), (objects) => objects.write('f', sized(content)));
    expect(await text(guard, 'f')).toBe('two');
    await expect(
      guard.withFence(held(5), (objects) => objects.write('secret', sized('x'))),
    ).rejects.toThrow('responded to PUT with 403');
    expect(forbidden).toBe(1);
  });
});

describe('inline content', () => {
  /** Returns the methods of the requests that it takes to overwrite an object, and to peek at it. */
  async function listRequests(data: string): Promise<Record<'write' | 'peek', string[]>> {
    const methods: string[] = [];
    const send = (request: Request): Promise<Response> => {
      methods.push(request.method);
      return fetch(request);
    };
    const guard = await guardObjects({ url: server.url, fetch: send }, { lock: 'r' });
    await guard.withFence(held(1), (objects) => objects.write('f', data));
    methods.length = 0;
    await guard.withFence(held(1), (objects) => objects.write('f', data));
    const write = methods.splice(0);
    expect(String(await guard.peek('f'))).toBe(data);
    return { write, peek: methods };
  }

  it.each([0, 1, INLINE_BYTES_MAX])('takes two requests to write %i bytes', async (size) => {
    expect(await listRequests('x'.repeat(size))).toEqual({ write: ['GET', 'PUT'], peek: ['GET'] });
  });

  it.each([
    ['one byte over the limit', 'x'.repeat(INLINE_BYTES_MAX + 1)],
    ['over the limit in bytes but not in characters', 'é'.repeat(INLINE_BYTES_MAX / 2 + 1)],
  ])("isn't used for content that's %s", async (_, data) => {
    expect(await listRequests(data)).toEqual({
      write: ['GET', 'PUT', 'GET', 'PUT', 'DELETE'],
      peek: ['GET', 'GET'],
    });
  });

  it.each(['', 'one'])('is still %j after a newer holder has read it', async (content) => {
    const guard = await open();
    await guard.withFence(held(1), (objects) => objects.write('f', content));
    const read = await guard.withFence(held(2), (objects) => objects.read('f'));
    expect([read, await guard.peek('f')]).toEqual([Buffer.from(content), Buffer.from(content)]);
  });

  it('can replace large content and be replaced by it, without leaving anything behind', async () => {
    const guard = await open();
    for (const [content, keys] of [
      [large('one'), 3],
      ['two', 2],
      [large('three'), 3],
    ] as const) {
      await guard.withFence(held(1), (objects) => objects.write('f', content));
      expect(String(await guard.peek('f'))).toBe(content);
      expect([...server.objects.keys()]).toHaveLength(keys);
    }
  });
});
