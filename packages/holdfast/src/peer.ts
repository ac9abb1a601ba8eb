/** Loads optional peers: packages that only some users need, and install themselves. */
import { errorMessage, HoldfastError } from './model/errors.ts';

/**
 * Imports a package, or says how to install it. `purpose` names what needs it, such as `postgres://`. The name is not a
 * literal here, so bundlers do not treat it as a dependency. Errors: `unsupported`.
 */
export async function importPeer<T>(name: string, purpose: string): Promise<T> {
  try {
    // Some bundlers find the package all the same. Their copy cannot load in an ES module if it calls `require`.
    const module = await import(name).catch(() => import(/* webpackIgnore: true */ name));
    return module.default ?? module;
  } catch (cause) {
    throw new HoldfastError(
      'unsupported',
      `${purpose} needs the package "${name}" beside holdfast or your bundle (npm install ${name}): ${errorMessage(cause)}`,
      { cause },
    );
  }
}
