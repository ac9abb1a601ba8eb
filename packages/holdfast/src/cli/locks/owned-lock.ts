/** Shared by the commands that act on a lock from `holdfast lock take`. */
import { invalidArgument } from '../../model/errors.ts';
import { parseGrant, validateGrant } from '../../model/grant.ts';

export const OWNER_OPTION = [
  '--owner <id>',
  'Owner of the lock (omit this if you pass a grant)',
] as const;

/** Reads the lock and its owner from the arguments: either a name with `--owner`, or a grant, which contains both. */
export function parseOwnedLock(
  lock: string,
  owner: string | undefined,
): { readonly name: string; readonly owner: string } {
  if (!lock.startsWith('{')) {
    if (owner !== undefined) return { name: lock, owner };
    throw invalidArgument(
      `Missing the owner of "${lock}". Add --owner, or pass the grant that holdfast lock take printed. To release someone else's lock, use holdfast lock break.`,
    );
  }
  if (owner !== undefined)
    throw invalidArgument('The grant already names its owner, so leave out --owner.');
  const { locks, holder } = validateGrant(parseGrant(lock));
  if (locks?.length !== 1 || !holder)
    throw invalidArgument("This grant isn't from holdfast lock take. Pass the one it printed.");
  return { name: locks[0]!, owner: holder };
}
