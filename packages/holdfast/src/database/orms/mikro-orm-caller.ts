/**
 * The entity manager of the code that calls the guard, such as that of a request. The work has a manager of its own, so
 * the two have different objects for the same row.
 */
import { isDeepStrictEqual } from 'node:util';
import { invalidArgument } from '../../model/errors.ts';
import type { Foreign } from './foreign.ts';

export class CallersEntities {
  readonly #caller: Foreign;
  /** The values of each entity of the caller when the work began. */
  readonly #before: ReadonlyMap<object, unknown>;
  /** The entities that the work has flushed, and whether it has deleted each. */
  readonly #flushed = new Map<Foreign, boolean>();

  constructor(caller: Foreign, own: Foreign) {
    const entities: object[] = caller.getUnitOfWork(false).getIdentityMap().values();
    this.#caller = caller;
    this.#before = new Map(entities.map((entity) => [entity, this.#valuesOf(entity)]));
    if (entities.length === 0) return;
    own.getEventManager().registerSubscriber({
      afterFlush: ({ uow }: Foreign) => {
        for (const { entity, type } of uow.getChangeSets())
          this.#flushed.set(entity, type.startsWith('delete'));
      },
    });
  }

  /** The flush of the work misses the caller's entities, so the call would succeed without their changes. */
  ensureUnchanged(): void {
    for (const [entity, values] of this.#before) {
      if (isDeepStrictEqual(this.#valuesOf(entity), values) || this.#isSaved(entity)) continue;
      throw invalidArgument(
        `a ${entity.constructor.name} from before the work has been changed, and would not be saved with it: load the entity again within the work, and change that object`,
      );
    }
  }

  /** Copies what the work has committed to the caller's entities, except to those with unsaved changes. */
  update(): void {
    const uow = this.#caller.getUnitOfWork(false);
    for (const [entity, isDeleted] of this.#flushed) {
      const { __meta: meta, __schema: schema } = entity.__helper;
      const known = uow.getById(this.#typeOf(entity), entity.__helper.getPrimaryKeys(true), schema);
      if (!known || known === entity || !this.#isSaved(known)) continue;
      const { versionProperty: version } = meta;
      const values = { ...this.#valuesOf(entity), ...(version && { [version]: entity[version] }) };
      const options = { schema, refresh: true, convertCustomTypes: true, validate: false };
      if (isDeleted) uow.unsetIdentity(known);
      else this.#caller.merge(this.#typeOf(entity), values, { ...options, cascade: false });
    }
  }

  #valuesOf(entity: object): object {
    return this.#caller.getComparator().prepareEntity(entity);
  }

  #isSaved(entity: Foreign): boolean {
    const saved = entity.__helper.__originalEntityData ?? {};
    return this.#caller
      .getComparator()
      .matching(this.#typeOf(entity), saved, this.#valuesOf(entity));
  }

  /** Version 6 identifies the type of an entity by its name, and version 7 by its class. */
  #typeOf(entity: object): unknown {
    return this.#caller.getKnex ? entity.constructor.name : entity.constructor;
  }
}
