/** Tests that the CLI replaces files atomically and durably. */

import { spawnSync } from 'node:child_process';
import {
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { bundled } from '../../../../../scripts/bundled.ts';
import { locate } from '../../../../../scripts/packages.mjs';

let directory: string;
let target: string;
beforeEach(() => {
  directory = realpathSync(mkdtempSync(join(tmpdir(), 'holdfast-save-')));
  target = join(directory, 'backup');
});
afterEach(() => rmSync(directory, { recursive: true, force: true }));

test("a write that's cut short by a full disk doesn't replace the existing file", () => {
  writeFileSync(target, 'former');
  // With this file size limit, a 20 KiB write stops after 16 KiB, as it would if the disk filled
  // up.
  const program = `import { saveFile } from ${JSON.stringify(bundled('packages/holdfast/src/cli/files/save-file.ts'))};
    await saveFile(${JSON.stringify(target)}, [new Uint8Array(20_480)]);`;
  const limited = 'trap "" XFSZ; ulimit -f 16; exec "$0" --input-type=module -e "$1"';
  const ran = spawnSync('bash', ['-c', limited, process.execPath, program], { encoding: 'utf8' });
  expect(ran.stderr).toContain('EFBIG');
  expect(readFileSync(target, 'utf8')).toBe('former');
  expect(readdirSync(directory)).toEqual(['backup']);
});

test.skipIf(!installed('strace'))(
  'syncs a file before renaming it, and syncs its directory afterward',
  () => {
    const program = `import { saveFile } from ${JSON.stringify(bundled('packages/holdfast/src/cli/files/save-file.ts'))};
    await saveFile(${JSON.stringify(target)}, [new Uint8Array(1)]);`;
    // With `-y`, strace prints the path of each file descriptor.
    const trace = ['-f', '-y', '--seccomp-bpf', '-e', 'trace=/^(fsync|rename)'];
    const node = [process.execPath, '--input-type=module', '-e', program];
    // strace cannot see calls that go through io_uring.
    const env = { ...process.env, UV_USE_IO_URING: '0' };
    const { stderr } = spawnSync(locate('strace')!, [...trace, ...node], { encoding: 'utf8', env });
    expect(stderr.match(/fsync\(\d+<[^>]*>|rename/g)).toEqual([
      expect.stringContaining('.part>'),
      'rename',
      expect.stringContaining(`<${directory}>`),
    ]);
  },
);
