import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { bundled } from '../../../scripts/bundled.ts';
import { text, utf8 } from '../../base/bytes.ts';
import { probeSocket } from '../../base/node/local-socket.ts';
import { connect } from '../../client/client.ts';
import type { Kv } from '../../kv/contract.ts';
import { EtcdKv } from '../../kv/etcd/kv.ts';
import { TOKEN_KEYS_KEY } from '../../kv/model/own-keys.ts';
import { LocalKv } from '../../kv/mvcc/local-kv.ts';
import { Writer } from '../../kv/mvcc/write/writer.ts';
import { HoldfastError } from '../../model/errors.ts';
import { readBackup } from '../../storage/backup.ts';
import { SPARE_JOURNAL } from '../../storage/file/files.ts';
import { ownerOf } from '../../storage/file/owner.ts';
import { MultiProcessEngine, type MultiProcessOptions } from './multi-process-engine.ts';
import { open } from './open.ts';

let directory: string;
const opened: Kv[] = [];
const children: ChildProcess[] = [];

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-shared-'));
});

afterEach(async () => {
  for (const child of children.splice(0)) child.kill('SIGKILL');
  // The guests close first, because an owner that closes waits for their calls.
  for (const engine of opened.splice(0).reverse()) await engine.close();
  rmSync(directory, { recursive: true, force: true });
});

async function member(options: MultiProcessOptions = {}): Promise<MultiProcessEngine> {
  const engine = await MultiProcessEngine.open(directory, options);
  opened.push(engine);
  return engine;
}

const put = (engine: Kv, key: string, lease?: bigint): ReturnType<Kv['txn']> =>
  engine.txn({ success: [{ type: 'put', key: utf8(key), ...(lease ? { lease } : {}) }] });

const keys = async (engine: Kv): Promise<string[]> =>
  (await engine.range({ key: utf8('a'), end: utf8('{') })).kvs.map(({ key }) => text(key));

/** A process that owns the directory, puts `mine` and then waits. */
async function ownerElsewhere(): Promise<ChildProcess> {
  const script = `
    import { openEngine } from ${JSON.stringify(bundled('src/engine/open.ts'))};
    const engine = await openEngine(${JSON.stringify(`file:${directory}`)});
    const key = new TextEncoder().encode('mine');
    await engine.txn({ success: [{ type: 'put', key }] });
    console.log('there');
    setInterval(() => {}, 1_000);`;
  const child = spawn(process.execPath, ['--input-type=module', '-e', script], {
    stdio: ['ignore', 'pipe', 'inherit'],
    cwd: new URL('../../..', import.meta.url).pathname,
  });
  children.push(child);
  await once(child.stdout!, 'data');
  return child;
}

describe('two engines on one directory', () => {
  test('the first owns it, the second is its guest, and both see what either writes', async () => {
    const [first, second] = [await member(), await member()];
    expect([await first.role(), await second.role()]).toEqual(['owner', 'guest']);
    await put(first, 'a');
    await put(second, 'b');
    expect(await keys(first)).toEqual(['a', 'b']);
    expect(await keys(second)).toEqual(['a', 'b']);
  });

  test('the guest has the same limits as the owner', async () => {
    const limits = { requestBytesMax: 8 * 2 ** 20, operationsMax: 1_000 };
    const [owner, guest] = [await member(limits), await member(limits)];
    expect(guest.capabilities).toEqual(owner.capabilities);
    const value = new Uint8Array(5 * 2 ** 20).fill(1);
    await guest.txn({ success: [{ type: 'put', key: utf8('large'), value }] });
    const many = Array.from({ length: 500 }, (_, i) => utf8(`k${i}`));
    await guest.txn({ success: many.map((key) => ({ type: 'put', key })) });
    expect((await guest.range({ key: utf8('large') })).kvs[0]?.value.length).toBe(value.length);
    await expect(put(guest, 'k'.repeat(70_000))).rejects.toMatchObject({ code: 'key-too-large' });
  });

  // `status` takes half a second, and an owner that runs a short job may have exited by then.
  test('a guest joins without asking for the status', async () => {
    const asked = vi.spyOn(EtcdKv.prototype, 'status');
    await member();
    expect(await (await member()).role()).toBe('guest');
    expect(asked).not.toHaveBeenCalled();
    asked.mockRestore();
  });

  test('the guest takes over when the owner leaves, with keys, leases and a higher term', async () => {
    const [first, second] = [await member(), await member()];
    const { id } = await second.grantLease({ ttlMs: 30_000 });
    await put(second, 'a', id);
    const before = ownerOf(directory)?.socket;
    await first.close();
    expect((await second.keepAlive(id)).ttlMs).toBe(30_000);
    expect(await second.role()).toBe('owner');
    expect(await keys(second)).toEqual(['a']);
    expect(ownerOf(directory)?.socket).not.toBe(before);
  });

  test('go on after a fault in the software has stopped the store', async () => {
    const [first, second] = [await member(), await member()];
    const { id } = await second.grantLease({ ttlMs: 30_000 });
    const watch = first.watch({ key: utf8('c') });
    await watch.created;
    const next = watch[Symbol.asyncIterator]().next();
    const fault = vi.spyOn(Writer.prototype, 'txn').mockImplementationOnce(() => {
      throw new TypeError('x is not a function');
    });
    try {
      const failed = { code: 'internal', outcome: 'unknown' };
      await expect(put(first, 'a')).rejects.toMatchObject(failed);
      await Promise.all([put(first, 'b'), second.keepAlive(id)]);
    } finally {
      fault.mockRestore();
    }
    await put(second, 'c');
    expect((await next).value.events).toHaveLength(1);
    expect(await keys(first)).toEqual(['b', 'c']);
  });

  test('a watch of a guest continues with the next owner, without gaps or duplicates', async () => {
    const [first, second, third] = [await member(), await member(), await member()];
    const watch = second.watch({ key: utf8('k'), end: utf8('l') });
    await watch.created;
    const seen: string[] = [];
    const reading = (async () => {
      for await (const { events } of watch) {
        seen.push(...events.map(({ kv }) => text(kv.key)));
        if (seen.length >= 20) return;
      }
    })();
    for (let at = 0; at < 20; at++) {
      await put(third, `k${String(at).padStart(2, '0')}`);
      if (at === 9) await first.close();
    }
    await reading;
    expect(seen).toEqual(Array.from({ length: 20 }, (_, at) => `k${String(at).padStart(2, '0')}`));
  });

  test('a quiet watch goes on at the next owner although what came before was compacted', async () => {
    const [first, second] = [await member(), await member()];
    const quiet = second.watch({ key: utf8('quiet') });
    await quiet.created;
    const next = quiet[Symbol.asyncIterator]().next();
    const notified = second.watch({ key: utf8('quiet'), progressNotify: true });
    await notified.created;
    for (let i = 0; i < 3; i++) await put(second, 'other');
    const { revision } = (await put(second, 'other')).header;
    for await (const { header } of notified) if (header.revision >= revision) break;
    await second.compact(revision);
    await first.close();
    await put(second, 'quiet');
    const { events } = (await next).value;
    expect(events).toMatchObject([{ kv: { key: utf8('quiet') } }]);
  });

  test('a quiet watch of the owner goes on, too, when its store is opened again', async () => {
    const owner = await member();
    const quiet = owner.watch({ key: utf8('quiet') });
    await quiet.created;
    const next = quiet[Symbol.asyncIterator]().next();
    for (let i = 0; i < 3; i++) await put(owner, 'other');
    await owner.compact((await put(owner, 'other')).header.revision);
    const fault = vi.spyOn(Writer.prototype, 'txn').mockImplementationOnce(() => {
      throw new TypeError('x is not a function');
    });
    await expect(put(owner, 'other')).rejects.toMatchObject({ code: 'internal' });
    fault.mockRestore();
    await put(owner, 'quiet');
    expect((await next).value.events).toMatchObject([{ kv: { key: utf8('quiet') } }]);
  });

  test('of several guests exactly one becomes the owner', async () => {
    const engines = [await member(), await member(), await member(), await member()];
    await engines[0]!.close();
    const rest = engines.slice(1);
    await Promise.all(rest.map((engine) => put(engine, 'a')));
    const roles = await Promise.all(rest.map((engine) => engine.role()));
    expect(roles.sort()).toEqual(['guest', 'guest', 'owner']);
  });

  test('an engine that was closed refuses calls instead of opening the directory again', async () => {
    const [first, second] = [await member(), await member()];
    await second.close();
    await expect(put(second, 'a')).rejects.toMatchObject({ code: 'closed' });
    await first.close();
    await expect(first.range({ key: utf8('a') })).rejects.toMatchObject({ code: 'closed' });
  });

  test('the strict form refuses a directory that has an owner, and names it', async () => {
    await member();
    await expect(open(`file:${directory}`, { exclusive: true })).rejects.toMatchObject({
      code: 'store-in-use',
      details: { owner: expect.stringContaining(String(process.pid)) },
    });
  });

  test('only the owner lists leases; a guest gets an error that says so', async () => {
    const [first, second] = [await member(), await member()];
    expect(await first.operator.leases()).toEqual([]);
    await expect(second.operator.leases()).rejects.toMatchObject({ code: 'unsupported' });
  });

  test('only the owner sets alarms and computes checksums', async () => {
    const [owner, guest] = [await member(), await member()];
    const { revision } = (await put(owner, 'a')).header;
    const before = await owner.operator.hash();
    await put(owner, 'b');
    expect(await owner.operator.hash(revision)).toEqual(before);
    await owner.operator.arm('corrupt');
    await expect(guest.operator.disarm('corrupt')).rejects.toMatchObject({ code: 'unsupported' });
    await expect(guest.operator.hash()).rejects.toMatchObject({ code: 'unsupported' });
    expect((await owner.status()).alarms).toEqual(['corrupt']);
    await owner.operator.disarm('corrupt');
    expect((await owner.status()).alarms).toEqual([]);
  });

  test('only the owner answers synchronously and has metrics; a guest does after its takeover', async () => {
    const [first, second] = [await member(), await member()];
    const onCommit = vi.fn();
    second.metrics.onCommit(onCommit);
    const { id } = await first.grantLease({ ttlMs: 600_000 });
    await put(first, 'a');
    const answers = ({ synchronous, metrics }: MultiProcessEngine): unknown[] => [
      synchronous.range({ key: utf8('a') })?.count,
      metrics.read()?.leases,
    ];
    expect(answers(first)).toEqual([1, 1]);
    expect(answers(second)).toEqual([undefined, undefined]);
    expect(first.synchronous.keepAlive(id)?.ttlMs).toBe(600_000);
    expect(second.synchronous.keepAlive(id)).toBeUndefined();
    expect([first.isForwarding(), second.isForwarding()]).toEqual([false, true]);
    await first.close();
    await keys(second);
    onCommit.mockClear();
    await put(second, 'b');
    expect(answers(second)).toEqual([1, 1]);
    expect(onCommit).toHaveBeenCalled();
  });

  test('a synchronous call throws the error of its request, but not that of a lost store', async () => {
    const { synchronous } = await member();
    const refusal = expect.objectContaining({ code: 'key-empty' });
    expect(() => synchronous.range({ key: utf8('') })).toThrow(refusal);
    using range = vi.spyOn(LocalKv.prototype, 'rangeSync');
    range.mockImplementation(() => {
      throw new HoldfastError('unavailable', 'another process has taken over this store');
    });
    expect(synchronous.range({ key: utf8('a') })).toBeUndefined();
  });

  test('a write whose signal is aborted already is rejected, and changes nothing', async () => {
    const engine = await member();
    const call = { signal: AbortSignal.abort() };
    const writing = engine.txn({ success: [{ type: 'put', key: utf8('a') }] }, call);
    await expect(writing).rejects.toMatchObject({ code: 'cancelled', outcome: 'rejected' });
    expect(await keys(engine)).toEqual([]);
  });

  test('owner and guest save the same backup, without private keys', async () => {
    const [first, second] = [await member(), await member()];
    await put(first, 'a');
    const secret = { type: 'put', key: TOKEN_KEYS_KEY, value: utf8('secret') } as const;
    await first.txn({ success: [secret] });
    const backups: string[][] = [];
    for (const engine of [first, second]) {
      const keys: string[] = [];
      for await (const entries of readBackup(engine.operator.backup())) {
        keys.push(...entries.map(({ key }) => text(key)));
      }
      backups.push(keys);
    }
    expect(backups[1]).toEqual(backups[0]);
    expect(backups[0]).toContain('ka');
    expect(backups[0]).not.toContain(`k${text(TOKEN_KEYS_KEY)}`);
  });

  test('only this user can connect to the socket and read the data', async () => {
    await member();
    const names = readdirSync(directory).filter((name) => !name.startsWith('owner-'));
    for (const name of names) expect(statSync(join(directory, name)).mode & 0o077).toBe(0);
  });
});

describe('an owner in another process', () => {
  test('that is killed is replaced at once, and what it acknowledged is there', async () => {
    const child = await ownerElsewhere();
    const guest = await member();
    expect(await guest.role()).toBe('guest');
    expect(await keys(guest)).toEqual(['mine']);
    child.kill('SIGKILL');
    await once(child, 'exit');
    const began = performance.now();
    expect(await keys(guest)).toEqual(['mine']);
    expect(performance.now() - began).toBeLessThan(3_000);
    expect(await guest.role()).toBe('owner');
  });

  test('whose directory cannot be taken over for a while: all calls wait for one takeover', async () => {
    const child = await ownerElsewhere();
    const guest = await member();
    const era = join(directory, 'era');
    const sound = readFileSync(era);
    writeFileSync(era, 'damaged');
    child.kill('SIGKILL');
    await once(child, 'exit');
    const calls = await Promise.allSettled(Array.from({ length: 5 }, () => keys(guest)));
    for (const call of calls) expect(call).toMatchObject({ reason: { code: 'corrupt' } });
    writeFileSync(era, sound);
    // A later call must not get the error of the earlier attempt.
    expect(await keys(guest)).toEqual(['mine']);
    expect(await guest.role()).toBe('owner');
    await guest.close();
    await (await open(`file:${directory}`, { exclusive: true })).close();
  });

  test('whose takeover failed while no call was made: a later call succeeds', async () => {
    const child = await ownerElsewhere();
    const guest = await member();
    const before = ownerOf(directory)?.term;
    // The next owner needs a new segment for its journal, and cannot create one: its claim succeeds, and then opening
    // fails.
    const reserved = join(directory, SPARE_JOURNAL);
    await expect.poll(() => existsSync(reserved)).toBe(true);
    rmSync(reserved);
    const obstacle = join(directory, 'draft-journal-2-1');
    mkdirSync(obstacle);
    child.kill('SIGKILL');
    await once(child, 'exit');
    const isTried = async (): Promise<boolean> => {
      const owner = ownerOf(directory);
      return owner?.term !== before && (await probeSocket(directory, owner!.socket)) === 'refused';
    };
    await expect.poll(isTried, { timeout: 10_000 }).toBe(true);
    rmSync(obstacle, { recursive: true });
    expect(await keys(guest)).toEqual(['mine']);
  });

  test('that is killed while a lock is held here leaves the lock held, under the same token', async () => {
    const child = await ownerElsewhere();
    await using client = await connect(`file:${directory}`, { ttl: 5_000 });
    const grant = await client.lock('thing').acquire();
    child.kill('SIGKILL');
    await once(child, 'exit');
    expect(await client.lock('thing').tryAcquire()).toBeUndefined();
    grant.ensureHeld();
    const { succeeded } = await client.engine.txn({ compare: [grant.ownership()] });
    expect(succeeded).toBe(true);
    await grant.release();
    const next = await client.lock('thing').acquire();
    expect(next.token).toBeGreaterThan(grant.token);
  });
});

test('a guest keeps a burst of calls back, so that its renewals do not wait behind them', async () => {
  await member();
  const guest = await member();
  const { id } = await guest.grantLease({ ttlMs: 10_000 });
  const [ranges, txns] = [vi.spyOn(EtcdKv.prototype, 'range'), vi.spyOn(EtcdKv.prototype, 'txn')];
  try {
    const burst = Array.from({ length: 1_000 }, (_, i) => [
      put(guest, `k${i}`),
      guest.range({ key: utf8('k') }),
    ]);
    expect([ranges.mock.calls.length, txns.mock.calls.length]).toEqual([32, 256]);
    await guest.keepAlive(id);
    expect(ranges.mock.calls.length).toBeLessThan(1_000);
    await Promise.all(burst.flat());
  } finally {
    vi.restoreAllMocks();
  }
});
