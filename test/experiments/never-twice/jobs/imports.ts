/** Enqueues imports, tracks their progress, and checks what they stored. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Import } from './application.ts';
import type { Scene } from './scene.ts';
import type { Counts } from './stage.ts';
import { until } from './waiting.ts';

export function describeImport({ place, name }: Scene, options?: Partial<Import>): Import {
  return { until: join(place.context.scratch, `${name}.end`), ...options };
}

export async function startImports(
  scene: Scene,
  ids: readonly string[],
  options?: Partial<Import>,
): Promise<void> {
  await scene.place.holdfast
    .defineJob<Import>(scene.name)
    .enqueueMany(ids.map((id) => ({ id, payload: describeImport(scene, options) })));
}

export function endImports(scene: Scene): void {
  writeFileSync(describeImport(scene).until, '');
}

/** Waits until each import has committed `pages` more pages. */
export async function waitForPages(
  { replicas }: Scene,
  ids: readonly string[],
  pages = 2,
): Promise<void> {
  const fromMs = performance.now();
  const count = (id: string) =>
    replicas.flatMap(({ commits }) => commits.get(id) ?? []).filter((atMs) => atMs > fromMs).length;
  await until(() => ids.every((id) => count(id) >= pages), 'further pages');
}

/**
 * Lets the imports finish and shuts down their workers, so that no stale write can arrive after we
 * count the pages.
 */
export async function finishImports(scene: Scene, ids: readonly string[]): Promise<string[]> {
  endImports(scene);
  const results: string[] = [];
  for (const id of ids) results.push((await scene.waitForJob(id, 'completed')).result as string);
  await Promise.all(scene.replicas.filter((one) => one.isAlive).map((one) => one.terminate()));
  return results;
}

export async function checkImports(
  scene: Scene,
  ids: readonly string[],
  { returns }: Partial<Import> = {},
): Promise<Counts> {
  const results = await finishImports(scene, ids);
  const rows = await scene.readRows();
  for (const [at, id] of ids.entries()) {
    const pages = Array.from({ length: Number.parseInt(results[at]!, 10) }, (_, page) =>
      String(page),
    );
    assert.deepEqual(rows(id).sort(), pages.sort());
    assert.deepEqual(rows(`${id}/result`), returns ? [] : [results[at]]);
  }
  return { 'pages stored once': ids.flatMap(rows).length };
}
