/** A new directory with an owner and a guest. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { ManualClock } from '../../../packages/holdfast/src/base/clock.ts';
import { DirectoryEngine } from '../../../packages/holdfast/src/engine/directory/engine.ts';
import type { EngineFixture } from '../../../packages/holdfast/src/testing/engine/fixture.ts';

const QUOTA_BYTES = 2 ** 24;

/** `role` is that of the engine under test. */
export async function openDirectory(
  role: 'owner' | 'guest',
  clock?: ManualClock,
): Promise<EngineFixture> {
  const path = mkdtempSync(join(tmpdir(), 'holdfast-conformance-'));
  const open = () => DirectoryEngine.open(path, { clock, quotaBytes: QUOTA_BYTES });
  const [owner, guest] = [await open(), await open()];
  const [engine, other] = role === 'owner' ? [owner, guest] : [guest, owner];
  const dispose = async (): Promise<void> => {
    await guest.close();
    await owner.close();
    rmSync(path, { recursive: true });
  };
  return {
    engine,
    other,
    clock,
    namespace: 'suite/',
    ttlMs: 1_000,
    fill: () => fill(owner),
    dispose,
  };
}

async function fill(engine: DirectoryEngine): Promise<void> {
  const by = { holder: 'filler', host: 'here', pid: 1 };
  const { id: session } = await engine.open({ ttlMs: 60_000, life: 'process', by, namespace: '' });
  const value = 'x'.repeat(1e6);
  for (let number = 1; number <= Math.ceil(QUOTA_BYTES / value.length); number++) {
    const changes = [{ key: `filler/${number}`, value }];
    await engine.apply({
      session,
      number,
      operations: [{ type: 'write', expect: [], holds: [], changes }],
    });
  }
}
