/**
 * Checks the entity manager of the code that calls the guard, such as that of a request. The work has a manager of its
 * own, whose flush misses the caller's entities. Their changes would be lost, or written later without the lock.
 */
import { invalidArgument } from '../../model/errors.ts';
import type { Foreign } from './foreign.ts';

/** Errors: `invalid-argument`. */
export function ensureNoUnsavedEntities(caller: Foreign): void {
  const uow = caller.getUnitOfWork(false);
  const known = [...uow.getIdentityMap().values(), ...uow.getPersistStack()];
  const [removed] = uow.getRemoveStack();
  const unsaved = removed ?? known.find((entity) => hasChanges(caller, entity));
  if (!unsaved) return;
  throw invalidArgument(
    `a ${unsaved.constructor.name} from before the work has changes that would not be saved with it: flush before the call, or load the entity again within the work, and change that object`,
  );
}

function hasChanges(em: Foreign, entity: Foreign): boolean {
  const { __meta: meta, __originalEntityData: saved, __initialized: isLoaded } = entity.__helper;
  if (meta.relations.some(({ name }: Foreign) => entity[name]?.isDirty?.())) return true;
  if (!saved) return isLoaded;
  // Version 6 identifies the type of an entity by its name, and version 7 by its class.
  const type = em.getKnex ? meta.className : meta.class;
  const comparator = em.getComparator();
  return !comparator.matching(type, saved, comparator.prepareEntity(entity));
}
