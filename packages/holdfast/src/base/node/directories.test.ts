/** Tests converting file URLs to paths, and creating directories. */

import { existsSync, mkdtempSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { inThread } from '#support/source-thread.ts';
import { makeDirectory, toPath } from './directories.ts';

let root: string;

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'holdfast-directories-'));
});

afterEach(() => {
  rmSync(root, { recursive: true, force: true });
});

describe('converting a URL to a path', () => {
  it.each(['/my dir/locks', '/100%/a#b?c', '/ä/%20'])(
    'converts the file URL of %s back to that path',
    (path) => {
      const url = pathToFileURL(path);
      expect([toPath(url), toPath(url.href), toPath(path), toPath(`file:${path}`)]).toEqual(
        Array(4).fill(path),
      );
    },
  );

  it.each(['file:///a#b', 'file:///a?b', 'file://host/a', 'file:///100%', 'http://host/a'])(
    "doesn't recognize the URL %s",
    (url) => expect(() => toPath(url.startsWith('http') ? new URL(url) : url)).toThrow(),
  );
});

describe('a directory', () => {
  it('is created with its parents and the given mode, and only once', () => {
    const path = join(root, 'a', 'b', 'c');
    makeDirectory(path, 0o700);
    makeDirectory(path);
    for (const each of [path, join(root, 'a')]) expect(statSync(each).mode & 0o777).toBe(0o700);
  });

  it('is not created if the path or one of its parents is a file', () => {
    writeFileSync(join(root, 'file'), '');
    const make =
      (...names: string[]) =>
      () =>
        makeDirectory(join(root, ...names));
    expect(make('file')).toThrow(expect.objectContaining({ code: 'EEXIST' }));
    expect(make('file', 'a', 'b')).toThrow(expect.objectContaining({ code: 'ENOTDIR' }));
  });

  it('can be created by several processes at once', async () => {
    const path = join(import.meta.dirname, 'directories.ts');
    const work = `for (let i = 0; i < 1_000; i++) source.makeDirectory(data.root + '/' + i + '/a/b');`;
    await Promise.all([1, 2, 3].map(() => inThread(path, work, { root })));
    expect(readdirSync(root)).toHaveLength(1_000);
  });

  it.runIf(existsSync('/proc/self'))(
    "fails with an error where the system doesn't allow creating one",
    () => {
      expect(() => makeDirectory('/proc/none/here')).toThrow(
        expect.objectContaining({ code: 'ENOENT' }),
      );
    },
  );
});
