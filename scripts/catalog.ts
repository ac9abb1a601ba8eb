/**
 * Finds the programs for `npm run prove`, `bench`, and `example`. Each program is named after its
 * file.
 */
import { readdirSync } from 'node:fs';
import { basename, extname } from 'node:path';
import type { Experiment } from './experiment.ts';

/** For each kind of program, the folders to search and the export to load. */
export const KINDS = {
  prove: {
    folders: [
      'test/experiments',
      'packages/etcd/test/experiments',
      'packages/byzantine/test/experiments',
    ].flatMap(listGroups),
    exported: 'experiment',
  },
  bench: { folders: ['bench'], exported: 'experiment' },
  example: { folders: ['test/experiments/as-documented/examples'], exported: 'story' },
} as const;
export type Kind = keyof typeof KINDS;

export interface Entry {
  readonly name: string;
  readonly folder: string;
  /** The folder name. Experiments are grouped by the guarantee that they try to break. */
  readonly group: string;
}

function listGroups(root: string): string[] {
  return readdirSync(root, { withFileTypes: true })
    .filter((entry) => entry.isDirectory() && entry.name !== 'support')
    .map(({ name }) => `${root}/${name}`);
}

/** Sorted by group, and then by name. */
export function findEntries(kind: Kind): Entry[] {
  const entries = KINDS[kind].folders.flatMap((folder) =>
    readdirSync(folder)
      .filter((file) => /^[a-z0-9-]+\.ts$/.test(file))
      .map((file) => ({ name: basename(file, '.ts'), folder, group: basename(folder) })),
  );
  return entries.sort((a, b) => a.group.localeCompare(b.group) || a.name.localeCompare(b.name));
}

export function names(kind: Kind): string[] {
  return findEntries(kind).map(({ name }) => name);
}

export async function load(kind: Kind, name: string): Promise<Experiment> {
  const { exported } = KINDS[kind];
  const { folder } = findEntries(kind).find((entry) => entry.name === name)!;
  // Compiled benchmarks are next to the compiled runner.
  const url = new URL(`../${folder}/${name}${extname(import.meta.url)}`, import.meta.url);
  const module = (await import(url.href)) as Record<string, Experiment | undefined>;
  const found = module[exported];
  if (!found) throw new Error(`${folder}/${name}.ts must export \`${exported}\`.`);
  return found;
}
