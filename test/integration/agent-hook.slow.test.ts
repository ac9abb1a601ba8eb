/** Runs the hook of examples/agent-hook with the events that agents send. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, realpathSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { readLocks } from '../../packages/holdfast/src/cli/locks/list-locks.ts';
import { connect } from '../../packages/holdfast/src/client/client.ts';
import { SOURCE_FLAGS } from '../../scripts/source.mjs';

/** Runs as text, because its own folder has no Holdfast installed. */
const HOOK = readFileSync('examples/agent-hook/agent-hook.mjs', 'utf8');

// Processes start slowly on a busy machine.
vi.setConfig({ testTimeout: 300_000 });

test.each([
  ['an edit', { file_path: 'a.ts', old_string: '/b.ts', new_string: '' }, ['a.ts']],
  ['a notebook', { notebook_path: 'a.ipynb', cell_id: '1' }, ['a.ipynb']],
  ['a list', { files: ['a.ts', 'b.ts'] }, ['a.ts', 'b.ts']],
  ['several edits', { edits: [{ filePath: 'a.ts' }, { filePath: 'b.ts' }] }, ['a.ts', 'b.ts']],
  ['arguments as text', '{"path":"a.ts","file_text":"x"}', ['a.ts']],
  [
    'a patch',
    {
      command:
        '*** Begin Patch\n*** Update File: a.ts\n*** Move to: b.ts\n@@\n-x\n+y\n*** End Patch',
    },
    ['a.ts', 'b.ts'],
  ],
  ['another tool', { command: 'ls', timeout: 5 }, []],
])('locks the files of %s', async (_, tool_input, paths) => {
  expect(hook({ session_id: 'ada', tool_input }).code).toBe(0);
  await using hf = await connect(join(directory, 'locks'));
  const names = (await readLocks(hf, '')).map(({ name }) => name);
  expect(names).toEqual(paths.map((path) => `files${directory}/${path}`));
});

let directory = '';
beforeEach(() => {
  directory = realpathSync(mkdtempSync(join(tmpdir(), 'holdfast-agents-')));
});
afterEach(() => rmSync(directory, { recursive: true, force: true }));

function hook(
  event: object | string,
  url = join(directory, 'locks'),
): { code: number | null; said: string } {
  const input = typeof event === 'string' ? event : JSON.stringify({ cwd: directory, ...event });
  const env = { ...process.env, HOLDFAST_URL: url };
  const options = { input, env, encoding: 'utf8' } as const;
  const { status, stderr } = spawnSync(
    process.execPath,
    [...SOURCE_FLAGS, '--input-type=module', '--eval', HOOK],
    options,
  );
  return { code: status, said: stderr };
}

test('one agent at a time edits a file, until its session ends', () => {
  const edit = (session_id: string, agent_id?: string) =>
    hook({ session_id, agent_id, tool_input: { file_path: 'new/a.ts' } });
  const allowed = { code: 0, said: '' };
  expect(edit('ada')).toEqual(allowed);
  expect(edit('ada')).toEqual(allowed);
  const { code, said } = edit('ben');
  expect(code).toBe(2);
  expect(said).toContain(`Another agent is editing ${directory}/new/a.ts (session ada)`);
  expect(edit('ada', 'helper')).toEqual(allowed);
  expect(edit('ada').said).toContain('(session ada/helper)');
  expect(hook({ session_id: 'ada' })).toEqual(allowed);
  expect(edit('ben')).toEqual(allowed);
});

test('a refused edit of several files locks none of them', () => {
  const edit = (session_id: string, ...files: string[]) =>
    hook({ session_id, tool_input: { files } }).code;
  expect(edit('ada', 'b')).toBe(0);
  expect(edit('ben', 'a', 'b')).toBe(2);
  expect(edit('ada', 'b', 'a')).toBe(0);
});

test('an edit whose file cannot be locked is refused, but not the end of a session', () => {
  expect(hook({ tool_input: { path: 'a' } }).code).toBe(2);
  expect(hook({ session_id: 'ada' }, 'ftp://locks')).toMatchObject({
    code: 1,
    said: expect.stringContaining('stay locked'),
  });
  const edit = { session_id: 'ada', tool_input: { path: 'a' } };
  expect(hook(edit, 'ftp://locks')).toMatchObject({
    code: 2,
    said: expect.stringContaining('Tell the user'),
  });
});
