/** Reads and writes the results that `npm run bench -- NAME --save` keeps in `bench/results/`. */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { VERSION } from '../../packages/holdfast/src/model/version.ts';
import type { Report, Results } from '../experiment.ts';

const FOLDER = 'bench/results';

interface Saved {
  readonly about: string;
  readonly setting: string;
  readonly figures: Results;
}

export function saveReport(name: string, about: string, { results, control }: Report): void {
  const day = new Date().toISOString().slice(0, 10);
  const setting = `${day}, Holdfast ${VERSION}, Node.js ${process.versions.node}, ${availableParallelism()} cores`;
  const others = Object.entries(control).map(([key, value]) => [`control: ${key}`, value]);
  const saved: Saved = { about, setting, figures: { ...results, ...Object.fromEntries(others) } };
  writeFileSync(`${FOLDER}/${name}.json`, `${JSON.stringify(saved, null, 2)}\n`);
}

export function listSaved(): string[] {
  return readdirSync(FOLDER)
    .map((file) => file.replace(/\.json$/, ''))
    .sort();
}

export function readSaved(name: string): Saved {
  return JSON.parse(readFileSync(`${FOLDER}/${name}.json`, 'utf8'));
}

/** `path` is `BENCHMARK/FIGURE`, without a target in parentheses. */
export function readFigure(path: string): Results[string] {
  const [name = '', key] = path.split(/\/(.*)/);
  const found = Object.entries(readSaved(name).figures).find(
    ([one]) => one.replace(/ \([≥≤] .*\)$/, '') === key,
  );
  if (!found) throw new Error(`No saved result for "${key}". Run: npm run bench -- ${name} --save`);
  return found[1];
}
