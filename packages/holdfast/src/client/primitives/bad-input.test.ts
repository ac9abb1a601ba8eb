/** Tests invalid arguments from JavaScript callers, most often `undefined`. */
import { inspect } from 'node:util';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { openMemoryBackend } from '../../backend/memory.ts';
import { parsePresented } from '../../guard/grants/presented-grant.ts';
import { reservedKey } from '../../model/names.ts';
import { connect, LockClient, type LockClientOptions } from '../client.ts';

let locks: LockClient;
beforeEach(async () => {
  locks = new LockClient(openMemoryBackend(), {}, { ownsBackend: true });
});
afterEach(() => locks.close());

const missing = undefined as never;

async function acquireWith(options: LockClientOptions): Promise<void> {
  await using client = await connect('memory:', options);
  await client.acquire('x');
}

const CALLS: Readonly<Record<string, () => Promise<unknown>>> = {
  'a lock without a name': async () => locks.acquire(missing),
  'a claim without a claimant': () => locks.unique('user/ada').claim(missing),
  'a cell without a value': () => locks.cell('config').compareAndSet(0, missing),
  'a transaction without a value': () => locks.transact((one) => one.put('config', missing)),
  'a transaction that requires nothing': () => locks.transact((one) => one.require(missing)),
  'a candidate with a number as value': () =>
    locks.election('leader').campaign({ value: 5 as never }),
  'a call with a mistyped option': () => locks.acquire('x', { timeout: 100 } as never),
  'a call with a number as options': () => locks.acquire('x', 100 as never),
  '`lead` without a callback': () => locks.election('x').lead(missing),
  "an election's `run` without a callback": () => locks.election('x').run(missing),
  'an election with a mistyped option': async () => locks.election('x', { tll: '5s' } as never),
  "an election's `run` with a mistyped option": () =>
    locks.election('x').run(() => {}, { valeu: 'a' } as never),
  '`lead` with a mistyped option': () =>
    locks.election('x').lead(() => {}, { valeu: 'a' } as never),
  'a close with a mistyped option': async () => locks.close({ drian: '5s' } as never),
  'a lock that would contain other primitives': async () => locks.tryAcquire('x.holdfast'),
  'tryAcquire with onWait': () => locks.tryAcquire('x', { onWait() {} } as never),
  'tryAcquire with a waitTimeout': () => locks.tryAcquire('x', { waitTimeout: '5s' } as never),
  'a candidate with a mistyped option': () => locks.election('x').campaign({ valeu: 'a' } as never),
  'a read with a mistyped option': () => locks.cell('x').get({ timeout: 100 } as never),
  'a lock with a mistyped option': () => locks.acquire('x', { lockDealy: '1s' } as never),
  "a signal that isn't an AbortSignal": () =>
    locks.acquire('x', { signal: new AbortController() as never }),
  'a client with an empty URL': () => connect(''),
  'a client with a mistyped option': () => connect('memory:', { tll: '5s' } as never),
  'a client with an invalid watchdog': () =>
    connect('memory:', { watchdog: { onDeadline: 'kill' } as never }),
  'a memory backend with a mistyped option': () =>
    connect('memory:', { backend: { quota: 5 } as never }),
  'a file backend with a mistyped option': () =>
    connect('/nowhere/at/all', { backend: { exclusiv: true } as never }),
  'an etcd backend with a mistyped option': () =>
    connect('etcd://127.0.0.1:1', { backend: { compactAfter: 5 } as never }),
  'a PostgreSQL backend with a mistyped option': () =>
    connect('postgres://127.0.0.1:1/a', { backend: { poll: 5 } as never }),
  'a health check with a mistyped option': () =>
    connect('memory:', { health: { helthy: () => true } as never }),
  'a health check with an invalid duration': () =>
    connect('memory:', { health: { loopLag: 'short' } }),
  'a client with an invalid duration': () => connect('memory:', { ttl: '5 seconds' }),
  'a forced release without a reason': () => locks.forceRelease('x', missing),
  'a version as bigint': () => locks.cell('x').compareAndSet(7n as never, 'a'),
  'a negative version': () => locks.cell('x').compareAndSet(-1, 'a'),
  'a fractional version': () => locks.cell('x').compareAndSet(1.5, 'a'),
  'the old value instead of its version': () => locks.cell('x').compareAndSet('old' as never, 'a'),
  'a version that is missing': () => locks.cell('x').compareAndSet(missing, 'a'),
  'a transaction without a callback': () => locks.transact(missing),
  'an update without a function': () => locks.cell('x').update('a' as never),
  'a cell without a name': async () => locks.cell(missing).get(),
  'a release without a claimant': () => locks.unique('user/ada').release(missing),
  'a member with a number as value': () => locks.group('x').join({ value: 5 as never }),
  'an event stream with a mistyped option': () =>
    locks
      .group('x')
      .events({ singal: 5 } as never)
      .next(),
  'a change stream with an invalid signal': () =>
    locks
      .election('x')
      .observe({ signal: new AbortController() as never })
      .next(),
  'a token passed as `within`': () => locks.acquire('x', { within: 5n as never }),
  "a listener that isn't a function": () => locks.acquire('x', { onWait: 5 as never }),
  'a client with an invalid logger': () => connect('memory:', { log: {} as never }),
  'a client with a winston-style logger': () =>
    connect('memory:', { log: { warn() {}, transports: [] } as never }),
  'a value with NUL': () => locks.cell('x').compareAndSet(0, 'a\0'),
  'a file backend with a string as its quota': () =>
    connect('/nowhere/at/all', { backend: { quotaBytes: '100MB' as never } }),
  'an etcd backend with a negative duration': () =>
    connect('etcd://127.0.0.1:1', { backend: { callTimeout: -1 } }),
  'a counter that adds a fraction': () => locks.counter('x').add(0.5),
  'a counter that is set to a string': () => locks.counter('x').set('1' as never),
  'a semaphore without permits': async () => locks.semaphore('x', 0).acquire(),
  'an empty list of locks': () => locks.acquire([]),
  'a claim with an empty claimant': () => locks.unique('user/ada').claim(''),
  'a client with a negative drift': () => acquireWith({ drift: -0.01 }),
  'a client with a drift of one half': () => acquireWith({ drift: 0.5 }),
  'a client whose leases would expire immediately': () => acquireWith({ ttl: 0 }),
  'a wait that is not a duration': () => locks.acquire('x', { waitTimeout: 'soon' as never }),
};

it.each(Object.entries(CALLS))('%s is rejected and changes nothing', async (_, call) => {
  await expect(call()).rejects.toMatchObject({ code: 'invalid-argument', outcome: 'rejected' });
  const all = { prefix: '', limit: 1 };
  expect([await locks.backend.records(all), await locks.backend.queues(all)]).toMatchObject([
    { items: [] },
    { items: [] },
  ]);
});

it('a call can take at most 32 locks', async () => {
  const names = Array.from({ length: 32 }, (_, i) => `name-${i}`);
  await (await locks.acquire(names)).release();
  await expect(locks.acquire([...names, 'one more'])).rejects.toThrow('must have 1 to 32 names');
});

it("a group member keeps its value if the new value isn't a string", async () => {
  const member = await locks.group('x').join({ value: 'a' });
  await expect(member.update(5 as never)).rejects.toMatchObject({ code: 'invalid-argument' });
  expect((await locks.group('x').members()).map(({ value }) => value)).toEqual(['a']);
});

it('the error for an option of the wrong type names the expected type', async () => {
  const opening = connect('memory:', { drift: 1n as never });
  await expect(opening).rejects.toThrow('drift: expected a number, got the bigint 1');
});

it('the error for an unknown option lists the valid options', async () => {
  const call = locks.acquire('x', { timeout: 100 } as never);
  await expect(call).rejects.toThrow(
    'Unknown option "timeout". Valid options are: waitTimeout, signal',
  );
});

it.each([
  ['localhost:2379', 'etcd://localhost:2379'],
  ['localhost:6379', 'redis://localhost:6379'],
  ['localhost:5432', 'postgres://localhost:5432'],
  ['localhost:3306', 'mysql://localhost:3306/DATABASE'],
  ['localhost:27017', 'mongodb://localhost:27017/DATABASE'],
  ['localhost', 'etcd://localhost'],
  ['10.0.0.2', 'etcd://10.0.0.2'],
  ['http://127.0.0.1:2379/', 'etcd://127.0.0.1:2379'],
  ['https://locks.example', 'etcds://locks.example'],
])(
  'rejects the server address %s without a scheme, and suggests the right URL',
  async (url, right) => {
    await expect(connect(url)).rejects.toThrow(new RegExp(`[Uu]se ${right} `));
  },
);

it("rejects SQLite's `:memory:` instead of creating a directory with that name", async () => {
  await expect(connect(':memory:')).rejects.toThrow('use "memory:"');
});

it('the error for a numeric claimant shows the number without quotes', async () => {
  await expect(locks.unique('x').claim(17 as never)).rejects.toThrow('as a string, got 17');
});

it('inspecting a grant shows the same fields as its JSON', async () => {
  const grant = await locks.acquire('x');
  expect(inspect(grant, { breakLength: Infinity })).toBe(
    inspect(grant.toJSON(), { breakLength: Infinity }),
  );
});

it("a guard that's called without a grant says what it expected", () => {
  expect(() => parsePresented(missing)).toThrow(
    /not a grant\. Pass the grant that `acquire` returned/,
  );
});

it.each([0, 0.49])('accepts a drift of %d', (drift) => acquireWith({ drift }));

it.each([
  ['counter', '1.5', () => locks.counter('x').add()],
  ['stock', '-1', () => locks.stock('x').add(1)],
  ['stock', 'many', () => locks.stock('x').inspect()],
] as const)(
  'a %s reports an error and leaves its key unchanged if the key contains %s',
  async (kind, stored, call) => {
    const cell = locks.cell(reservedKey(kind, 'x', kind === 'stock' ? 'free' : undefined));
    await cell.compareAndSet(0, stored);
    await expect(call()).rejects.toMatchObject({ code: 'corrupt' });
    expect((await cell.get())?.value).toBe(stored);
  },
);
