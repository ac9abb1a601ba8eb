/** Maps the path of each generated document to the function that generates it. */
import { BENCHMARK_DOCUMENTS } from './benchmarks/pages.ts';
import { GENERATED } from './markdown.ts';
import { describeCommands, describeEntryPoints, describeErrors } from './reference.ts';

export const DOCUMENTS: Readonly<Record<string, () => string | Promise<string>>> = {
  'docs/reference/api/index.md': () => `${GENERATED}\n\n${describeEntryPoints()}`,
  'docs/reference/commands.md': async () => `${GENERATED}\n\n${await describeCommands()}`,
  'docs/reference/errors.md': () => `${GENERATED}\n\n${describeErrors()}`,
  ...BENCHMARK_DOCUMENTS,
};
