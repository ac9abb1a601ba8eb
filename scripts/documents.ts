/** Generates documents from the sources, so that they stay current: path → generator. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { describeCommands, describeEntryPoints, describeErrors } from './reference.ts';

const GENERATED = '<!-- Made by `npm run docs`; edit its source instead. -->';

export const DOCUMENTS: Readonly<Record<string, () => string | Promise<string>>> = {
  'docs/reference/api/index.md': () => `${GENERATED}\n\n${describeEntryPoints()}`,
  'docs/reference/commands.md': async () => `${GENERATED}\n\n${await describeCommands()}`,
  'docs/reference/errors.md': () => `${GENERATED}\n\n${describeErrors()}`,
  'bench/RESULTS.md': results,
};

/** One section for each benchmark, from `bench/results/`. */
function results(): string {
  const folder = 'bench/results';
  const files = existsSync(folder) ? readdirSync(folder).filter((f) => f.endsWith('.md')) : [];
  const parts = files.sort().map((file) => readFileSync(`${folder}/${file}`, 'utf8').trim());
  return `${GENERATED}

# Benchmarks

Each section names the command that measured it, on a machine with two virtual cores that clients and servers
share. Other machines give other figures; compare the ratios. *Must* is the limit below or above which the command fails.

${parts.length > 0 ? parts.join('\n\n') : 'Nothing has been measured yet.'}
`;
}
