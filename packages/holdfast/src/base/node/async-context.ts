/** Runs code in the async context of an earlier moment. */
import { AsyncResource } from 'node:async_hooks';

export type RunInContext = <T>(work: () => T) => T;

/** Returns a function that runs its callback in all async contexts of this moment. */
export function captureContexts(): RunInContext {
  const resource = new AsyncResource('holdfast');
  return (work) => resource.runInAsyncScope(work);
}
