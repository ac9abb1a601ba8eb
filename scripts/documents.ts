/** Generates documents from the sources, so that they stay current: path → generator. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { ERROR_CODES, KEY_VALUE_ERROR_CODES } from '../src/model/errors.ts';

const GENERATED = '<!-- Made by `npm run docs`; edit its source instead. -->';

export const DOCUMENTS: Readonly<Record<string, () => string>> = {
  'docs/errors.md': errors,
  'bench/RESULTS.md': results,
};

function errors(): string {
  const rows = (codes: object) =>
    Object.entries(codes).map(([code, text]) => `| \`${code}\` | ${text} |`);
  return `${GENERATED}

# Errors

Every failure is a \`HoldfastError\`. Its \`code\` is one of the table below and stays the same across
versions; its \`message\` is for people and may change. \`HoldfastError.is(error, code)\` also works
when two copies of the package are loaded.

\`outcome\` says whether the operation may have happened: \`rejected\` means nothing changed,
and \`unknown\` means that the answer was lost. In that case, check whether the operation took effect before you repeat
it. The recipes check this automatically.

| code | meaning |
|---|---|
${rows(ERROR_CODES).join('\n')}

## Keys and leases

These come from \`hf.engine\`, from a server, and from a key, transaction or TTL beyond the limits of the engine.

| code | meaning |
|---|---|
${rows(KEY_VALUE_ERROR_CODES).join('\n')}
`;
}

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
