/** Lets tests check the outcome of one call to a guard's handle. */
import type { PresentedGrant } from '../../../packages/holdfast/src/guard/grants/presented-grant.ts';
import type { FenceOptions, Guard } from '../../../packages/holdfast/src/guard/guard.ts';

/**
 * Like `guard.withFence`, but throws the callback's error unchanged. `withFence` itself always reports an unknown outcome
 * once its callback has started.
 */
export async function useHandle<Handle, T>(
  guard: Pick<Guard<Handle>, 'withFence'>,
  grant: PresentedGrant,
  callback: (handle: Handle) => Promise<T>,
  options?: FenceOptions,
): Promise<T> {
  const settle = (handle: Handle) => Promise.allSettled([callback(handle)]);
  const [result] = await guard.withFence(grant, settle, options);
  if (result.status === 'rejected') throw result.reason;
  return result.value;
}
