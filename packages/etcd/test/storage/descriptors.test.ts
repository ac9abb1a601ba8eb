import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { bundled } from '../../../../scripts/bundled.ts';

let path: string;
beforeEach(() => {
  path = mkdtempSync(join(tmpdir(), 'holdfast-descriptors-'));
});
afterEach(() => rmSync(path, { recursive: true }));

/** Writes 12 MB while the process can open no file, and then once more. Prints the results. */
function program(): string {
  return `
    import { closeSync, openSync } from 'node:fs';
    const { openFileKv } = await import(${JSON.stringify(bundled('packages/etcd/src/kv/file/kv.ts'))});
    const store = await openFileKv(${JSON.stringify(path)}, { requestBytesMax: 2 ** 16 });
    const put = async (i) => {
      const key = new TextEncoder().encode('k' + i);
      try {
        await store.txn({ success: [{ type: 'put', key, value: new Uint8Array(60_000) }] });
        return 'written';
      } catch (error) {
        return error.code;
      }
    };
    await put(0);
    const files = [];
    try {
      for (;;) files.push(openSync('/dev/null'));
    } catch {}
    const during = new Set();
    for (let i = 0; i < 200; i++) during.add(await put(i));
    files.forEach(closeSync);
    let after = 'no-space';
    while (after === 'no-space') after = await put(0);
    await store.close();
    console.log(JSON.stringify({ during: [...during], after }));`;
}

test('a store survives temporarily running out of file descriptors', () => {
  const node = [process.execPath, '--input-type=module', '--eval', program()];
  const limited = ['-c', 'ulimit -n 100; exec "$@"', 'sh', ...node];
  const { stdout, stderr } = spawnSync('sh', limited, { encoding: 'utf8', timeout: 50_000 });
  expect(stderr).toBe('');
  const { during, after } = JSON.parse(stdout);
  expect(during[0]).toBe('written');
  expect(['written', 'no-space']).toEqual(expect.arrayContaining(during));
  expect(after).toBe('written');
});
