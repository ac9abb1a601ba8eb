/** Copies folders from `examples/` next to the installed package tarball. */
import { cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { installPacked } from '../../../../../scripts/packed.mjs';
import { tool } from '../../../../../scripts/tool.mjs';

export const EXAMPLES: readonly string[] = readdirSync('examples', { withFileTypes: true })
  .filter((entry) => entry.isDirectory())
  .map(({ name }) => name);

export type Edit = readonly [file: string, from: string, to: string];

export function packagesOf(example: string): string[] {
  const manifest = JSON.parse(readFileSync(`examples/${example}/package.json`, 'utf8'));
  return Object.keys({ ...manifest.dependencies, ...manifest.devDependencies });
}

/** Installs the examples' dependencies in `folder`, for any copies of the examples inside it. */
export async function installFor(folder: string, examples: readonly string[]): Promise<void> {
  const packages = examples.flatMap(packagesOf);
  await installPacked(
    folder,
    packages.filter((name) => name !== 'holdfast'),
  );
}

/** Copies an example's files. It skips subfolders, which are leftovers from running it in place. */
function copyExample(example: string, to: string): void {
  for (const entry of readdirSync(`examples/${example}`, { withFileTypes: true })) {
    if (entry.isFile()) cpSync(`examples/${example}/${entry.name}`, join(to, entry.name));
  }
}

export function applyEdit(text: string, [file, from, to]: Edit): string {
  const parts = text.split(from);
  if (parts.length !== 2)
    throw new Error(`${file} has ${from} ${parts.length - 1} times, not once`);
  return parts.join(to);
}

/** Copies an example, applies the edits, and adds the helpers that inject faults. */
export function buildExample(example: string, to: string, edits: readonly Edit[]): void {
  copyExample(example, to);
  const read = (file: string): string => readFileSync(join(to, file), 'utf8');
  for (const edit of edits) writeFileSync(join(to, edit[0]), applyEdit(read(edit[0]), edit));
  for (const file of ['pause.ts', 'unguarded.ts'])
    cpSync(new URL(file, import.meta.url), join(to, file));
}

/**
 * Type-checks the examples, and returns the compiler's errors if there are any. Their dependencies
 * must already be installed in `scratch`.
 */
export function checkTypes(scratch: string, names: readonly string[]): Promise<string | undefined> {
  for (const name of names) copyExample(name, join(scratch, 'types', name));
  const compilerOptions = {
    module: 'nodenext',
    lib: ['es2026', 'esnext.disposable'],
    types: ['node'],
    strict: true,
    noUncheckedIndexedAccess: true,
    allowImportingTsExtensions: true,
    erasableSyntaxOnly: true,
    verbatimModuleSyntax: true,
    noEmit: true,
    skipLibCheck: true,
  };
  // Include Holdfast's types, because some examples have no TypeScript and the compiler rejects an
  // empty project.
  const include = ['types', 'node_modules/holdfast/dist/index.d.ts'];
  writeFileSync(join(scratch, 'tsconfig.json'), JSON.stringify({ compilerOptions, include }));
  return tool('tsc', '-p', scratch);
}
