/**
 * Chooses the files of `npm run test:unit`. A unit test lies beside its source, starts no server, and imports nothing that can
 * start another program. So no list has to be kept.
 */
import { isTest, resolveFrom, type SourceTree } from './source-tree.ts';

/** Returns the test files that are no unit tests. */
export function integrationTests(tree: SourceTree): string[] {
  return [...tree.keys()]
    .filter(isTest)
    .filter((path) => /(^|\/)test\//.test(path) || startsPrograms(tree, path));
}

function startsPrograms(tree: SourceTree, test: string): boolean {
  const reached = new Set([test]);
  for (const path of reached) {
    for (const name of tree.get(path)?.imports ?? []) {
      if (name === 'node:child_process') return true;
      if (path === test && resolveFrom(path, name) === 'packages/etcd/src/server/serve.ts')
        return true;
      if (name.startsWith('.')) reached.add(resolveFrom(path, name));
    }
  }
  return false;
}
