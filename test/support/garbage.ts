/** Checks that objects get garbage collected. */
import { setTimeout as pause } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { eventually } from './waiting.ts';

setFlagsFromString('--expose-gc');
const collect = runInNewContext('gc') as () => void;

/**
 * Collects garbage until all objects are gone. One collection is not enough: while V8 optimizes a closure on another
 * thread, it keeps the variables of that closure alive.
 */
export function untilCollected(objects: readonly WeakRef<object>[], what: string): Promise<void> {
  return eventually(async () => {
    // A WeakRef keeps its object until the end of the task that has made or read it.
    await pause(0);
    collect();
    return objects.every((object) => !object.deref());
  }, `the collection of ${what}`);
}
