/**
 * Checks the calling code's entity manager (usually the request's) for unsaved changes. The
 * callback gets its own manager, and flushing that one doesn't include the caller's entities. Their
 * changes would be lost, or written later without the lock.
 */
import { invalidArgument } from '../../model/errors.ts';
import type { Foreign } from './foreign.ts';

/** Throws `invalid-argument` if the caller's entity manager has unsaved changes. */
export function ensureNoUnsavedEntities(caller: Foreign): void {
  const uow = caller.getUnitOfWork(false);
  const known = [...uow.getIdentityMap().values(), ...uow.getPersistStack()];
  const [removed] = uow.getRemoveStack();
  const unsaved = removed ?? known.find((entity) => hasChanges(caller, entity));
  if (!unsaved) return;
  throw invalidArgument(
    `A ${unsaved.constructor.name} entity from outside the callback has changes that this transaction wouldn't save. Flush before the call, or load the entity again inside the callback and change that copy.`,
  );
}

function hasChanges(em: Foreign, entity: Foreign): boolean {
  const { __meta: meta, __originalEntityData: saved, __initialized: isLoaded } = entity.__helper;
  if (meta.relations.some(({ name }: Foreign) => entity[name]?.isDirty?.())) return true;
  if (!saved) return isLoaded;
  // MikroORM 6 identifies entity types by name, and MikroORM 7 identifies them by class.
  const type = em.getKnex ? meta.className : meta.class;
  const comparator = em.getComparator();
  return !comparator.matching(type, saved, comparator.prepareEntity(entity));
}
