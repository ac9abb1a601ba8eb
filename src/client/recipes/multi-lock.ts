/** Several locks at once, all or nothing. Single locks of the same names wait in the same lines. */

import { invalidArgument } from '../../model/errors.ts';
import type { SealedToken } from '../../model/seal.ts';
import type { Token } from '../../model/token.ts';
import { checkName, linePrefix } from '../../engine/etcd/keys.ts';
import { type ClientContext, withSession } from '../context.ts';
import { Grant, type GrantInit } from '../grant.ts';
import type { RecipeEvent } from '../instrumentation.ts';
import { lineOf } from './line/line.ts';
import {
  type AcquireOptions,
  LockClaim,
  sessionRetry,
  withAcquireLimits,
} from '../acquire.ts';
import { Lockable, type TtlOptions } from './lockable.ts';
import { SealCache, type SealOptions } from '../seals.ts';

/** Engines limit the number of operations in a transaction, and each lock needs several. */
const NAMES_MAX = 32;

export class MultiGrant extends Grant {
  /** The token of each lock, by name. They are equal, because all claims were created at one revision. */
  readonly tokens: ReadonlyMap<string, Token>;
  #sealCaches: ReadonlyMap<string, SealCache> | undefined;

  /** @internal */
  constructor(init: GrantInit, names: readonly string[]) {
    super(init);
    this.tokens = new Map(names.map((name) => [name, init.token]));
  }

  override get lock(): readonly string[] {
    const { namespace } = this.session.authority;
    return [...this.tokens.keys()].map((name) => namespace + name);
  }

  /**
   * Like `sealedToken` of a single lock, for each name. A guard accepts only the seal of its own resource.
   */
  async sealedTokens(options?: SealOptions): Promise<ReadonlyMap<string, SealedToken>> {
    this.ensureHeld();
    const { token, session } = this;
    const compares = this.ownerships();
    this.#sealCaches ??= new Map(
      [...this.tokens.keys()].map((name, at) => {
        const { key } = compares[at]!;
        return [name, new SealCache({ name, key, token, session })];
      }),
    );
    const sealed = [...this.#sealCaches].map(
      async ([name, seals]) => [name, await seals.get(options)] as const,
    );
    const all = new Map(await Promise.all(sealed));
    this.ensureHeld();
    return all;
  }

  /** One comparison could only show that one of the locks is held. @internal */
  override readonly ownership = (): never => {
    throw invalidArgument('a grant of several locks has a comparison for each: use `ownerships()`');
  };
}

export class MultiLock extends Lockable<MultiGrant> {
  readonly names: readonly string[];
  readonly #context: ClientContext;

  /** @internal */
  constructor(names: readonly string[], context: ClientContext, options: TtlOptions) {
    super(context, options);
    if (!Array.isArray(names)) {
      throw invalidArgument("locks(names) takes a list: locks(['a', 'b'])");
    }
    const { namespace } = context.authority;
    this.names = [...new Set(names.map((name) => checkName(name, namespace)))].sort();
    if (this.names.length === 0 || this.names.length > NAMES_MAX) {
      throw invalidArgument(`expected 1 to ${NAMES_MAX} names`);
    }
    this.#context = context;
  }

  /** @internal */
  protected get event(): RecipeEvent {
    return { recipe: 'multi-lock', name: this.names.join(' ') };
  }

  /** @internal */
  protected take(options: AcquireOptions, mayWait: boolean): Promise<MultiGrant | undefined> {
    const context = this.#context;
    const { namespace } = context.authority;
    const target = { kind: 'multi-lock', name: this.names.join('", "') } as const;
    return withAcquireLimits(context, options, mayWait, (interruption) =>
      withSession(context, sessionRetry(options), interruption, async (session) => {
        const lines = this.names.map((name) => lineOf(session, linePrefix(namespace, name)));
        const init = await new LockClaim(
          { ...target, within: options.within },
          lines,
          mayWait,
          options.onWait,
        ).take(interruption);
        return init && new MultiGrant(init, this.names);
      }),
    );
  }
}
