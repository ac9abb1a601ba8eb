/**
 * Permanent unique claims, such as user names or invoice numbers. The first claimant keeps the name until it releases
 * it. Claiming again with the same `by` returns the same token until the era rises. In a restored or copied store, the
 * revision may be below the marks of guards, so the token uses the new era to stay above them.
 */
import { type Bytes, text, utf8 } from '../base/bytes.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { makeToken, type Token } from '../model/token.ts';
import type { KeyValue, OperationResult } from '../model/transaction.ts';
import { readWithEra } from './authority/authority.ts';
import { checkName, reservedKey } from './authority/keys.ts';
import { applyOnce, applyOnceWithin } from './call/apply-once.ts';
import { type ClientContext, readWithRetry, withWaitOptions } from './call/context.ts';
import type { Interruption, WaitOptions } from './call/interruption.ts';
import { jsonable } from './call/jsonable.ts';
import type { ApplyRequest } from './session/apply.ts';

export interface UniqueClaim {
  readonly by: string;
  readonly token: Token;
}

export class Once {
  readonly name: string;
  readonly #context: ClientContext;
  readonly #key: Bytes;

  constructor(name: string, context: ClientContext) {
    this.name = checkName(name, context.authority.namespace);
    this.#context = context;
    this.#key = reservedKey(context.authority.namespace, 'once', name);
  }

  /** Claims the name for `by`. Throws `taken` if it belongs to another claimant. */
  async claim(by: string, options: WaitOptions = {}): Promise<UniqueClaim> {
    checkClaimant(by);
    return await withWaitOptions(this.#context, options, (interruption) =>
      this.#claim(by, interruption),
    );
  }

  async #claim(by: string, interruption: Interruption): Promise<UniqueClaim> {
    const key = this.#key;
    const request: ApplyRequest = {
      compare: [{ key, target: 'create', result: '=', value: 0 }],
      success: [{ type: 'put', key, value: utf8(by) }],
      failure: [{ type: 'range', key }],
      idempotent: true,
    };
    for (;;) {
      const result = await applyOnceWithin(this.#context, request, interruption);
      const { era } = result.header;
      if (result.applied) return jsonable({ by, token: makeToken(era, result.revision) });
      const present = keyIn(result.results);
      // The owner has released the name meanwhile.
      if (!present) continue;
      const claim = toUniqueClaim(present, era);
      if (claim.by === by) return claim;
      throw new HoldfastError('taken', `"${this.name}" belongs to ${claim.by}`);
    }
  }

  async owner(options?: WaitOptions): Promise<UniqueClaim | undefined> {
    const read = () => readWithEra(this.#context.authority, { key: this.#key });
    const { header, kvs } = await readWithRetry(this.#context, read, options);
    return kvs[0] && toUniqueClaim(kvs[0], header.era);
  }

  /** Releases the name. Returns false if it does not belong to this claimant. */
  async release(by: string, options?: WaitOptions): Promise<boolean> {
    checkClaimant(by);
    const key = this.#key;
    const request = {
      compare: [{ key, target: 'value', result: '=', value: utf8(by) } as const],
      success: [{ type: 'delete', key } as const],
    };
    return (await applyOnce(this.#context, request, options)).applied;
  }
}

function checkClaimant(by: string): void {
  if (typeof by === 'string' && by !== '') return;
  const text = `by: expected the name of the claimant as text, got ${by === '' ? '""' : by}`;
  throw invalidArgument(text);
}

function keyIn([read]: readonly OperationResult[]): KeyValue | undefined {
  return read?.type === 'range' ? read.kvs[0] : undefined;
}

function toUniqueClaim(kv: KeyValue, era: number): UniqueClaim {
  return jsonable({ by: text(kv.value), token: makeToken(era, kv.createRevision) });
}
