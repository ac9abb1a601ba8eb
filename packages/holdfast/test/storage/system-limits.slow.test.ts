/** Tests a store in a process that runs out of file descriptors, or that lacks a system call. */
import { spawnSync } from 'node:child_process';
import { expect, test } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { bundled } from '../../../../scripts/bundled.ts';
import { locate } from '../../../../scripts/packages.mjs';

/** Runs a script in which `open()` opens a new store, and returns what it prints. */
function run([command, ...flags]: readonly string[], script: string): string {
  const program = `
    import { LocksWriter } from ${JSON.stringify(bundled('test/support/locks-writer.ts'))};
    const open = () => LocksWriter.open(${JSON.stringify(temporaryDirectory())});
    const running = setInterval(() => {}, 1_000);
    ${script}
    clearInterval(running);`;
  const node = [process.execPath, '--input-type=module', '--eval', program];
  const ran = spawnSync(command!, [...flags, ...node], { encoding: 'utf8', timeout: 50_000 });
  expect(ran.stderr).toBe('');
  return ran.stdout;
}

test('a store survives temporarily running out of file descriptors', () => {
  const output = run(
    ['sh', '-c', 'ulimit -n 100; exec "$@"', 'sh'],
    `const { closeSync, openSync } = await import('node:fs');
    const writer = await open();
    const put = (i) => writer.write('k' + i, 'x'.repeat(20_000)).then(() => 'written', (error) => error.code);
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
    await writer.close();
    console.log(JSON.stringify({ during: [...during], after }));`,
  );
  const { during, after } = JSON.parse(output);
  expect(during[0]).toBe('written');
  expect(['written', 'no-space']).toEqual(expect.arrayContaining(during));
  expect(after).toBe('written');
});

test.skipIf(!locate('strace'))("without `statx`, a store doesn't mistake itself for a copy", () => {
  const fault = ['-e', 'trace=statx', '-e', 'inject=statx:error=ENOSYS', '-o', '/dev/null'];
  const output = run(
    [locate('strace')!, '-f', '--seccomp-bpf', ...fault],
    `for (let start = 0; start < 2; start++) {
      const writer = await open();
      await writer.write('k0');
      console.log((await writer.owner.call('status', null)).epoch);
      await writer.close();
    }`,
  );
  expect(output).toMatch(/^(\w+)\n\1\n$/);
});
