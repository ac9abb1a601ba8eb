/**
 * Reads the table of tested clients from the docs. That table is the only list, so `prove latest`
 * installs exactly what's documented.
 */
import { readFileSync } from 'node:fs';

export const CLIENTS_PAGE = 'docs/reference/clients.md';

interface TestedClient {
  readonly name: string;
  /** The versions in `package.json`. */
  readonly pinned: readonly string[];
  readonly newest: string;
}

export function readTestedClients(): TestedClient[] {
  const rows = readFileSync(CLIENTS_PAGE, 'utf8').matchAll(/^\| (`.+?`) \| (.+?) \| (.+?) \|/gm);
  return [...rows].flatMap(([, names = '', pinned = '', newest = '']) =>
    names
      .split(', ')
      .map((name) => ({ name: name.slice(1, -1), pinned: pinned.split(', '), newest })),
  );
}

/**
 * Returns the entries of `package.json` that install a package, also under an alias, with the
 * oldest version first.
 */
export function findPins(name: string): { readonly alias: string; readonly version: string }[] {
  const { devDependencies } = JSON.parse(readFileSync('package.json', 'utf8'));
  return Object.entries<string>(devDependencies)
    .filter(([alias, spec]) => alias === name || spec.startsWith(`npm:${name}@`))
    .map(([alias, spec]) => ({ alias, version: spec.split('@').at(-1)! }))
    .sort((a, b) => a.version.localeCompare(b.version, 'en', { numeric: true }));
}
