/**
 * Creates copies of the parsers with one planted bug each, and loads them alongside the originals.
 */
import { cp, mkdir, readFile, symlink, writeFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { MESSAGES } from './arbitrary.ts';
import type { Wire } from './fuzz.ts';

/** A file of `packages/etcd/src/wire`, and one change that breaks it. */
export type Mutant = readonly [file: string, from: string, to: string];

const MODULES = [
  ...['message-reader', 'request', 'response', 'status', 'timeout'].map((m) => `grpc/${m}`),
  ...['codec', 'json', 'json-text'].map((m) => `messages/${m}`),
];
const GENERATED = ['auth', 'election', 'extensions', 'health', 'kv', 'lock', 'rpc'];

/**
 * Plants the mutant. Throws if the text to change no longer exists, because a mutant without a
 * change tests nothing.
 */
export async function plant(scratch: string, mutant: Mutant, number: number): Promise<Wire> {
  const [file, from, to] = mutant;
  const home = join(scratch, `mutant-${number}`);
  await mkdir(join(home, 'wire'), { recursive: true });
  await writeFile(join(home, 'package.json'), '{"type":"module"}');
  await symlink(resolve('node_modules'), join(home, 'node_modules'));
  for (const room of ['base', 'wire/http2', 'wire/grpc', 'wire/messages']) {
    await cp(resolve('packages/etcd/src', room), join(home, room), { recursive: true });
  }
  const path = join(home, 'wire', file);
  const source = await readFile(path, 'utf8');
  const at = source.indexOf(from);
  if (at < 0)
    throw new Error(`the mutant of ${file} is outdated; the source does not contain: ${from}`);
  await writeFile(path, source.slice(0, at) + to + source.slice(at + from.length));
  const load = async (name: string): Promise<object> =>
    (await import(pathToFileURL(join(home, 'wire', `${name}.ts`)).href)) as object;
  const parts = await Promise.all(MODULES.map(load));
  const generated = await Promise.all(GENERATED.map((name) => load(`messages/gen/${name}`)));
  const types = generated.flatMap((module) => Object.values(module) as unknown[]);
  const names = new Set(MESSAGES.map((type) => type.name));
  const messages = types.filter((type) =>
    names.has((type as { name?: string } | null)?.name ?? ''),
  );
  return Object.assign({}, ...parts, { messages }) as Wire;
}
