/**
 * Permanent unique claims, such as user names or invoice numbers. The first claimant keeps the name until it releases
 * it. Claiming again with the same `by` returns the same token until the era rises. In a restored or copied store, the
 * revision may be below the marks of guards, so in a new era the claim is written again.
 */
import { type Bytes, utf8 } from '../../base/bytes.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { type Token, tokenAt } from '../../model/token.ts';
import type { Header, KeyValue, OperationResult, RangeResult } from '../../kv/model/transaction.ts';
import { parseRecord, readWithEra, retryUntilAnswered } from './authority/authority.ts';
import { checkName, reservedKey } from '../../engine/etcd/keys.ts';
import { applyOnceWithin } from '../apply-once.ts';
import { type ClientContext, readWithRetry, withWaitOptions } from '../context.ts';
import type { Interruption, WaitOptions } from '../limits.ts';
import type { ApplyRequest } from '../session/apply.ts';

export interface UniqueClaim {
  readonly by: string;
  readonly token: Token;
}

export class Unique {
  readonly name: string;
  readonly #context: ClientContext;
  readonly #key: Bytes;

  /** @internal */
  constructor(name: string, context: ClientContext) {
    this.name = checkName(name, context.authority.namespace);
    this.#context = context;
    this.#key = reservedKey(context.authority.namespace, 'unique', name);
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
    let {
      header,
      kvs: [present],
    } = await this.#read(interruption);
    for (;;) {
      if (present) {
        const claim = toUniqueClaim(present, header);
        if (claim.by !== by)
          throw new HoldfastError('taken', `"${this.name}" belongs to ${claim.by}`);
        if (Number(parseRecord(present.value)?.era) >= header.era) return claim;
      }
      const request: ApplyRequest = {
        compare: [{ key, target: 'mod', result: '=', value: present?.modRevision ?? 0 }],
        success: [{ type: 'put', key, value: utf8(JSON.stringify({ by, era: header.era })) }],
        failure: [{ type: 'range', key }],
        idempotent: true,
      };
      const result = await applyOnceWithin(this.#context, request, interruption);
      header = result.header;
      if (result.applied) return { by, token: tokenAt(header, result.revision) };
      present = keyIn(result.results);
    }
  }

  #read(interruption: Interruption): Promise<RangeResult> {
    const { authority } = this.#context;
    return retryUntilAnswered(
      authority,
      () => readWithEra(authority, { key: this.#key }),
      interruption,
    );
  }

  async owner(options?: WaitOptions): Promise<UniqueClaim | undefined> {
    const read = () => readWithEra(this.#context.authority, { key: this.#key });
    const { header, kvs } = await readWithRetry(this.#context, read, options);
    return kvs[0] && toUniqueClaim(kvs[0], header);
  }

  /** Releases the name. Returns false if it does not belong to this claimant. */
  async release(by: string, options: WaitOptions = {}): Promise<boolean> {
    checkClaimant(by);
    const key = this.#key;
    return await withWaitOptions(this.#context, options, async (interruption) => {
      const {
        header,
        kvs: [present],
      } = await this.#read(interruption);
      if (!present || toUniqueClaim(present, header).by !== by) return false;
      const request: ApplyRequest = {
        compare: [{ key, target: 'create', result: '=', value: present.createRevision }],
        success: [{ type: 'delete', key }],
      };
      return (await applyOnceWithin(this.#context, request, interruption)).applied;
    });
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

function toUniqueClaim(kv: KeyValue, header: Header): UniqueClaim {
  return { by: String(parseRecord(kv.value)?.by), token: tokenAt(header, kv.modRevision) };
}
