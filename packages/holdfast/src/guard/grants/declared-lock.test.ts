/** Tests guards that share a resource and a mark store, but were opened with different locks. */

import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { type AddressInfo, createConnection } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { MemoryMarks } from '#support/memory-marks.ts';
import { bundled } from '../../../../../scripts/bundled.ts';
import { guardFiles } from '../file/index.ts';
import { HttpGuard } from '../http/guard.ts';
import { FileMarks } from '../marks/mark-store.ts';
import { guardStream } from '../stream/guard.ts';
import type { GuardOptions } from './guard-options.ts';

let root: string;
const closing: (() => unknown)[] = [];
beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'holdfast-declared-'));
  closing.push(() => rmSync(root, { recursive: true, force: true }));
});
afterEach(async () => {
  for (const close of closing.splice(0).reverse()) await close();
});

/** Uses the resource "printer" through a guard with the given options. */
type Act = (options: GuardOptions, grant: object) => Promise<unknown>;

const enter = async (guard: HttpGuard, resource: string, grant: object): Promise<void> => {
  await guard.withFence({ headers: { 'holdfast-token': JSON.stringify(grant) } }, async () => {}, {
    resource,
  });
};

/** Each of these reopens the store for every operation, like a separate process would. */
const KINDS: Record<string, () => Act> = {
  http: () => async (options, grant) => {
    const marks = FileMarks.open(root);
    try {
      await enter(new HttpGuard(marks, options), 'printer', grant);
    } finally {
      await marks.close();
    }
  },
  'http, in memory': () => {
    const marks = new MemoryMarks();
    return (options, grant) => enter(new HttpGuard(marks, options), 'printer', grant);
  },
  stream: () => async (options, grant) => {
    const guard = await guardStream(new PassThrough(), {
      marks: root,
      resource: 'printer',
      ...options,
    });
    try {
      guard.server.listen(0, '127.0.0.1');
      await once(guard.server, 'listening');
      const { port } = guard.server.address() as AddressInfo;
      const socket = createConnection({ port, host: '127.0.0.1' });
      socket.write(`holdfast ${JSON.stringify(grant)}\n`);
      const [answer] = await once(socket, 'data');
      socket.destroy();
      if (!String(answer).startsWith('ok')) throw new Error(String(answer));
    } finally {
      await guard.close();
    }
  },
};

function refusesAnotherLock(start: () => Act, hasOneClient = false): void {
  it('rejects a guard that declares a different lock for a resource than the first guard did', async () => {
    const act = start();
    await act({ lock: 'office/{name}' }, { lock: 'office/printer', token: 5 });
    const other = act({}, { lock: 'printer', token: 9 });
    await expect(other).rejects.toThrow(
      /protected by the lock "office\/printer", .* opened for the lock "printer"\. Use the same lock/,
    );
    // The rejected grant didn't advance the high-water mark.
    await act({ lock: 'office/{name}' }, { lock: 'office/printer', token: 6 });
    await act({ lock: 'office/printer' }, { lock: 'office/printer', token: 6 });
  });

  it('distinguishes a semaphore from a lock of the same name', async () => {
    const permit = { kind: 'semaphore', lock: 'printer', slot: 1, token: 5 };
    const lock = { lock: 'printer', token: 7 };
    const one = start();
    const first = one({ kind: 'semaphore' }, permit);
    if (hasOneClient) return await expect(first).rejects.toThrow("A semaphore can't protect");
    await first;
    await one({ kind: 'semaphore' }, { ...permit, slot: 0, token: 6 });
    await expect(one({}, lock)).rejects.toThrow('protected by the semaphore "printer"');
  });

  it('does not compare the tokens of two backends', async () => {
    const act = start();
    const show = (backendId: string) => act({}, { lock: 'printer', token: 5, backendId });
    await show('a');
    await expect(show('b')).rejects.toThrow('from a different lock backend');
    await show('a');
  });
}

describe.each(Object.entries(KINDS))('a guard (%s)', (kind, start) =>
  refusesAnotherLock(start, kind === 'stream'),
);

it('lock patterns with the same name but different kinds are independent', async () => {
  const marks = new MemoryMarks();
  const offices = { lock: 'office' };
  const shared = { ...offices, kind: 'read-write-lock' } as const;
  await enter(new HttpGuard(marks, offices), 'a', { ...offices, token: 9 });
  await enter(new HttpGuard(marks, shared), 'b', { ...shared, mode: 'write', token: 5 });
});

it('a semaphore permit is rejected if a plain lock was declared first', async () => {
  const marks = new MemoryMarks();
  await enter(new HttpGuard(marks), 'r', { lock: 'r', token: 5 });
  const permits = new HttpGuard(marks, { kind: 'semaphore' });
  const permit = { kind: 'semaphore', lock: 'r', slot: 0, token: 9 };
  await expect(enter(permits, 'r', permit)).rejects.toMatchObject({ code: 'wrong-lock' });
});

it('rejects a lock pattern with an unknown placeholder', async () => {
  const options = { lock: 'orders/{id}' };
  expect(() => new HttpGuard(new MemoryMarks(), options)).toThrow(
    '{id} in the lock pattern "orders/{id}"',
  );
  expect(() => new HttpGuard(new MemoryMarks(), { lock: `orders/\${name}` })).toThrow(
    'Unknown placeholder',
  );
  await expect(guardFiles(join(root, 'files'), options)).rejects.toThrow('Use {name}');
  expect(existsSync(join(root, 'files'))).toBe(false);
});

it('a guard in another process is also rejected if it declares a different lock', async () => {
  const program = `
    const { guardHttp } = await import(${JSON.stringify(bundled('packages/holdfast/src/guard/http/index.ts'))});
    const guard = await guardHttp(${JSON.stringify(root)}, { lock: 'theirs' });
    await guard.withFence({ headers: { 'holdfast-token': '5' } }, async () => {}, { resource: 'r' });
    await guard.close();`;
  execFileSync(process.execPath, ['--input-type=module', '--eval', program]);
  const marks = FileMarks.open(root);
  closing.push(() => marks.close());
  const ours = enter(new HttpGuard(marks), 'r', { lock: 'r', token: 9 });
  await expect(ours).rejects.toMatchObject({
    code: 'wrong-lock',
    message: expect.stringContaining('the lock "theirs"'),
  });
});
