/**
 * Helps launch this repository's programs as child processes. They run from source, unless the
 * current process is running from compiled output.
 */
import { join } from 'node:path';
import { SOURCE_FLAGS } from './source.mjs';

const FROM_SOURCES = import.meta.url.endsWith('.ts');

/** Returns the `node` arguments that launch a program. Pass `name` without a file extension. */
export function programArguments(directory: string, name: string): string[] {
  if (!FROM_SOURCES) return [join(directory, `${name}.js`)];
  return [...SOURCE_FLAGS, join(directory, `${name}.ts`)];
}
