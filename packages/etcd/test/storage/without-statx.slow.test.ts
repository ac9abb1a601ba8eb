import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { bundled } from '../../../../scripts/bundled.ts';
import { locate } from '../../../../scripts/packages.mjs';

test.skipIf(!locate('strace'))('without `statx`, a store does not take itself for a copy', () => {
  const path = mkdtempSync(join(tmpdir(), 'holdfast-statx-'));
  onTestFinished(() => rmSync(path, { recursive: true, force: true }));
  const program = `
    import { openFileKv } from ${JSON.stringify(bundled('packages/etcd/src/kv/file/kv.ts'))};
    for (let start = 0; start < 2; start++) {
      const store = await openFileKv(${JSON.stringify(path)});
      const { header } = await store.txn({ success: [{ type: 'put', key: Uint8Array.of(1) }] });
      console.log(header.epochNumber);
      await store.close();
    }`;
  const fault = ['-f', '--seccomp-bpf', '-e', 'trace=statx', '-e', 'inject=statx:error=ENOSYS'];
  const node = [process.execPath, '--input-type=module', '-e', program];
  const env = { ...process.env, FORCE_COLOR: '0' };
  const { stdout } = spawnSync(locate('strace')!, [...fault, ...node], { encoding: 'utf8', env });
  expect(stdout).toBe('0\n0\n');
});
