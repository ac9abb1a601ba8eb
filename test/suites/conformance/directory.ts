/** Opens a new directory backend with an owner and a guest. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { DirectoryBackend } from '../../../packages/holdfast/src/backend/directory/backend.ts';
import type { ManualClock } from '../../../packages/holdfast/src/base/clock.ts';
import type { BackendFixture } from '../../../packages/holdfast/src/testing/backend/fixture.ts';

const QUOTA_BYTES = 2 ** 24;

/** `role` says whether the backend under test is the owner or the guest. */
export async function openDirectory(
  role: 'owner' | 'guest',
  clock?: ManualClock,
): Promise<BackendFixture> {
  const path = mkdtempSync(join(tmpdir(), 'holdfast-conformance-'));
  const open = () => DirectoryBackend.open(path, { clock, quotaBytes: QUOTA_BYTES });
  const [owner, guest] = [await open(), await open()];
  const [backend, other] = role === 'owner' ? [owner, guest] : [guest, owner];
  const dispose = async (): Promise<void> => {
    await guest.close();
    await owner.close();
    rmSync(path, { recursive: true });
  };
  return {
    backend,
    other,
    clock,
    namespace: 'suite/',
    ttlMs: 1_000,
    fill: () => fill(owner),
    dispose,
  };
}

async function fill(backend: DirectoryBackend): Promise<void> {
  const by = { holder: 'filler', host: 'here', pid: 1 };
  const { id: session } = await backend.open({ ttlMs: 60_000, life: 'process', by, namespace: '' });
  const value = 'x'.repeat(1e6);
  for (let number = 1; number <= Math.ceil(QUOTA_BYTES / value.length); number++) {
    const changes = [{ key: `filler/${number}`, value }];
    await backend.apply({
      session,
      number,
      operations: [{ type: 'write', expect: [], holds: [], changes }],
    });
  }
}
