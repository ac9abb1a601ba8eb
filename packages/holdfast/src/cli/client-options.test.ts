/** Tests how commands decide which lock backend to use. */
import { homedir } from 'node:os';
import { join, resolve } from 'node:path';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { exportUrlToChildren, urlOf, warnIfLocal } from './client-options.ts';

beforeEach(() => void vi.stubEnv('HOLDFAST_URL', undefined));
afterEach(() => {
  vi.unstubAllEnvs();
  vi.restoreAllMocks();
});

test('commands use --url, then HOLDFAST_URL, and then a per-user default directory', () => {
  vi.stubEnv('XDG_STATE_HOME', '');
  expect(urlOf({})).toBe(join(homedir(), '.local', 'state', 'holdfast'));
  vi.stubEnv('XDG_STATE_HOME', '/state');
  expect(urlOf({})).toBe(join('/state', 'holdfast'));
  vi.stubEnv('HOLDFAST_URL', 'etcd://a');
  expect([urlOf({}), urlOf({ url: 'etcd://b' })]).toEqual(['etcd://a', 'etcd://b']);
});

test("only the default directory triggers the warning that locks don't span machines", () => {
  const warned = vi.spyOn(console, 'error').mockImplementation(() => {});
  warnIfLocal({ url: './locks' });
  expect(warned).not.toHaveBeenCalled();
  warnIfLocal({});
  expect(warned.mock.calls).toEqual([[expect.stringContaining('set --url or HOLDFAST_URL')]]);
});

test.each([
  ['./locks', resolve('locks')],
  ['etcd://a:2379', 'etcd://a:2379'],
  [undefined, undefined],
])('a child process gets the URL %s in a form that works in any directory', (url, exported) => {
  exportUrlToChildren({ url });
  expect(process.env.HOLDFAST_URL).toBe(exported);
});

test("a host name isn't mistaken for a directory path", () => {
  expect(() => exportUrlToChildren({ url: 'db.internal' })).toThrow('has no scheme');
});
