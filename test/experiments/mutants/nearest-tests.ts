/** Chooses the tests for a planted fault, and orders them so that a failure is likely to come early. */
import { isTest, references, type SourceTree } from '../../support/source-tree.ts';

/**
 * Returns the test files that can reach `file`. Those in its folder come first, then those in the folders around it.
 * Among equals, the shorter chain of imports wins.
 */
export function nearestTests(tree: SourceTree, file: string): string[] {
  const distances = importDistances(tree, file);
  return [...distances.keys()]
    .filter(isTest)
    .sort(
      (a, b) =>
        commonFolders(b, file) - commonFolders(a, file) || distances.get(a)! - distances.get(b)!,
    );
}

/** For each file that imports or starts `file`, directly or not, the number of steps between them. */
function importDistances(tree: SourceTree, file: string): Map<string, number> {
  const targets = [...tree.values()].map((source) => ({
    path: source.path,
    used: references(source, tree),
  }));
  const distances = new Map([[file, 0]]);
  // The loop also visits the entries that it adds, which makes it a breadth-first search.
  for (const [reached, distance] of distances) {
    for (const { path, used } of targets) {
      if (!distances.has(path) && used.includes(reached)) distances.set(path, distance + 1);
    }
  }
  return distances;
}

/** Does not count the first folder, so that the tests in `test/` are as near as those in other packages. */
function commonFolders(test: string, file: string): number {
  const own = test.split('/').slice(0, -1);
  const other = file.split('/');
  const firstDifference = own.findIndex((name, i) => name !== other[i]);
  return Math.max(0, (firstDifference < 0 ? own.length : firstDifference) - 1);
}
