/** Quick checks of the example folders. `npm run prove -- examples` runs them all. */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { runExperiment } from '#support/run-experiment.ts';
import { readTree } from '#support/source-tree.ts';
import { load, names } from '../../scripts/catalog.ts';
import { findBlocks } from '../../scripts/markdown.ts';
import {
  applyEdit,
  EXAMPLES,
  packagesOf,
} from '../experiments/as-documented/examples/support/folders.ts';
import type { ExampleStory } from '../experiments/as-documented/examples/support/story.ts';

const read = (path: string): string => readFileSync(path, 'utf8');
const files = [...readTree().values()];

test.each(EXAMPLES)('%s imports only its own files and the packages that it declares', (name) => {
  const imports = files
    .filter(({ path }) => path.startsWith(`examples/${name}/`))
    .flatMap((file) => file.imports);
  const allowed = ['node:', './', ...packagesOf(name).map((one) => `${one}/`)];
  expect(imports.filter((one) => !allowed.some((start) => `${one}/`.startsWith(start)))).toEqual(
    [],
  );
});

test.each(EXAMPLES)(
  'the edits that remove the protection from %s still match its code',
  async (name) => {
    const { controls, expected } = (await load('example', name)) as ExampleStory;
    expect(controls).not.toEqual([]);
    for (const { edits, harm } of controls) {
      for (const edit of edits) applyEdit(read(`examples/${name}/${edit[0]}`), edit);
      expect(expected).not.toMatchObject(harm);
    }
  },
);

test('the guide to AI agents shows the code that agent-conversation runs', () => {
  const blocks = findBlocks(read('docs/guides/ai-agents.md')).map(({ code }) => code);
  const normalize = (code: string): string => code.replace(/^(\/\/.*|.* from '\.\/.*|)\n/gm, '');
  expect(normalize(blocks.join(''))).toBe(normalize(read('examples/agent-conversation/turns.ts')));
});

test('applyEdit throws unless the text to replace occurs exactly once', () => {
  expect(() => applyEdit('a a', ['file', 'a', 'b'])).toThrow('2 times');
  expect(() => applyEdit('c', ['file', 'a', 'b'])).toThrow('0 times');
});

test('every example has a test script, and is linked from the index or the systems page', () => {
  const pages = read('examples/README.md') + read('docs/systems.md');
  expect(names('example')).toEqual(EXAMPLES);
  expect(EXAMPLES.filter((name) => !new RegExp(`[(/]${name}/README.md`).test(pages))).toEqual([]);
});

test('first-minute: the guard rejects a stale write that would otherwise erase a deposit', async () => {
  const { report, log } = await runExperiment(await load('example', 'first-minute'));
  expect(report, log.join('\n')).toEqual({
    ok: true,
    results: { 'balance at the end': 180, 'stale writes rejected': 1 },
    control: {
      'without the guard: balance at the end': 130,
      'without the guard: stale writes rejected': 0,
    },
  });
}, 180_000);
