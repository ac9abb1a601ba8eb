import { execFile } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';
import { SOURCE_FLAGS } from '../../../scripts/source.mjs';
import { temporaryDirectory } from '../../../test/support/directory.ts';

const SOURCES = new URL('../../', import.meta.url).href;

test('an owner and a guest load nothing from kv/, wire/ or server/', async () => {
  const [path, coverage] = [temporaryDirectory(), temporaryDirectory()];
  const program = `
    const { connect } = await import('${SOURCES}index.ts');
    const clients = [await connect('${path}'), await connect('${path}')];
    for (const hf of clients) await hf.lock('a').run(() => {});
    for (const hf of clients) await hf.close();`;
  // The coverage report lists every module that has run.
  const env = { ...process.env, NODE_V8_COVERAGE: coverage };
  await promisify(execFile)(
    process.execPath,
    [...SOURCE_FLAGS, '--input-type=module', '-e', program],
    { env },
  );
  const loaded = readdirSync(coverage)
    .flatMap(
      (name) => JSON.parse(readFileSync(join(coverage, name), 'utf8')).result as { url: string }[],
    )
    .map(({ url }) => url.replace(SOURCES, ''));
  expect(loaded).toContain('engine/directory/guest.ts');
  expect(loaded.filter((name) => /^(kv|wire|server)\//.test(name))).toEqual([]);
}, 60_000);
