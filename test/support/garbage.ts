/** Checks that objects get garbage collected. */
import { setTimeout as pause } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { eventually } from './waiting.ts';

setFlagsFromString('--expose-gc');
const collect = runInNewContext('gc') as () => void;

/**
 * Collects garbage until all the objects are gone. One collection isn't enough, because V8 keeps a
 * closure's variables alive while it optimizes that closure on another thread.
 */
export function untilCollected(objects: readonly WeakRef<object>[], what: string): Promise<void> {
  return eventually(async () => {
    // Wait for a new task, because a WeakRef keeps its target alive until the end of the task that
    // created or read it.
    await pause(0);
    collect();
    return objects.every((object) => !object.deref());
  }, `the collection of ${what}`);
}
