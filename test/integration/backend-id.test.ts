/** Tests how guards handle grants from an unknown backend. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { copy } from '../../packages/holdfast/src/backend/copy.ts';
import { openMemoryBackend } from '../../packages/holdfast/src/backend/memory.ts';
import { beginEpoch } from '../../packages/holdfast/src/cli/store/begin-epoch.ts';
import { connect, type LockClient } from '../../packages/holdfast/src/client/client.ts';
import type { Grant } from '../../packages/holdfast/src/client/grant.ts';
import { type FileGuard, guardFiles } from '../../packages/holdfast/src/guard/file/index.ts';

let root: string;
const closing: (() => Promise<unknown>)[] = [];
beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'holdfast-backend-id-'));
});
afterEach(async () => {
  for (const close of closing.splice(0).reverse()) await close();
  rmSync(root, { recursive: true, force: true });
});

async function client(target: Parameters<typeof connect>[0]): Promise<LockClient> {
  const locks = await connect(target);
  closing.push(() => locks.close());
  return locks;
}

const store = (): string => `file:${join(root, 'locks')}`;

describe('after the lock store is deleted but the guarded data remains', () => {
  let directory: FileGuard;
  let old: Grant;
  /** The old grant, serialized while it was still held. */
  let oldText: string;
  beforeEach(async () => {
    directory = await guardFiles(join(root, 'data'), { lock: 'orders' });
    closing.push(() => directory.close());
    const previous = await client(store());
    // The old store has issued higher tokens than the new one will.
    for (let i = 0; i < 5; i++) await (await previous.acquire('orders')).release();
    old = await previous.acquire('orders');
    oldText = String(old);
    await directory.withFence(old, (dir) => dir.write('a.txt', 'old'));
    await previous.close();
    rmSync(join(root, 'locks'), { recursive: true });
  });

  it('grants from a new store are rejected with instructions, regardless of their token', async () => {
    const grant = await (await client(store())).acquire('orders');
    const { lock, backendId } = grant;
    for (const shown of [grant, { lock, backendId, token: old.token + 100 }]) {
      await expect(
        directory.withFence(shown, (dir) => dir.write('a.txt', 'new')),
      ).rejects.toMatchObject({
        code: 'backend-mismatch',
        message: expect.stringMatching(`uses \\(${old.backendId}\\).*#backend-mismatch`),
      });
    }
    // Control: without the backend ID, a higher token is accepted, whoever issued it.
    await directory.withFence({ lock, token: old.token + 100 }, (dir) => dir.write('a.txt', 'new'));
  });

  it('a new store that adopts the old backend ID continues with higher tokens', async () => {
    const operator = await client(store());
    await beginEpoch(store(), { backendId: old.backendId, above: 0 });
    await operator.close();
    const grant = await (await client(store())).acquire('orders');
    expect(grant.token).toBeGreaterThan(old.token);
    await directory.withFence(grant, (dir) => dir.write('a.txt', 'new'));
    const late = directory.withFence(oldText, (dir) => dir.write('a.txt', 'late'));
    await expect(late).rejects.toMatchObject({ code: 'stale-token' });
  });
});

it('a copied store keeps its backend ID, and issues higher tokens', async () => {
  const [source, target] = [openMemoryBackend(), openMemoryBackend()];
  closing.push(() => Promise.all([source.close(), target.close()]));
  await using guard = await guardFiles(join(root, 'data'), { lock: 'x' });
  const locks = await connect(source);
  await guard.withFence(await locks.acquire('x'), (dir) => dir.write('a.txt', 'old'));
  await locks.close();
  await copy(source, target);
  const grant = await (await client(target)).acquire('x');
  expect(String(await guard.withFence(grant, (dir) => dir.read('a.txt')))).toBe('old');
});
