/**
 * Runs the hooks that an ORM has for the time after a commit. They wait until the call has given up its connection and
 * its locks. So they can call the guard again, and their errors are not mistaken for those of the commit.
 */

/** By the transaction object, once it has committed. */
export const afterCommit = new WeakMap<object, () => Promise<unknown>>();

/** Wraps a method whose second argument is the work. */
export function withAfterCommit<M extends (...args: never[]) => Promise<unknown>>(method: M): M {
  const wrapped = async (subject: unknown, work: unknown, options: unknown) => {
    const call = (given: unknown) => Reflect.apply(method, undefined, [subject, given, options]);
    if (typeof work !== 'function') return await call(work);
    let last: object | undefined;
    const runHooks = () => last && afterCommit.get(last)?.();
    let result: unknown;
    try {
      result = await call((tx: object, ...rest: unknown[]) => {
        last = tx;
        return work(tx, ...rest);
      });
    } catch (error) {
      // A call can fail after its commit, and the caller needs that reason.
      await runHooks()?.catch(() => {});
      throw error;
    }
    await runHooks();
    return result;
  };
  return wrapped as unknown as M;
}
