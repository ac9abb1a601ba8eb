/**
 * Group membership: the present members, and events when members join, change, leave or fail.
 *
 * A leaving member marks its key before it deletes it. So others can distinguish it from a member whose
 * session was lost.
 */

import { type Bytes, binaryString, toHex, utf8 } from '../../base/bytes.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { OptionNames } from '../../model/options.ts';
import { prefixRange } from '../../kv/model/range.ts';
import { type Token, tokenAt } from '../../model/token.ts';
import type { Compare, KeyValue, TxnResult } from '../../kv/model/transaction.ts';
import { isTransient, parseRecord } from './authority/authority.ts';
import { checkName, claimKey, reservedKey } from '../../engine/etcd/keys.ts';
import {
  type ClientContext,
  type FollowOptions,
  followWhileOpen,
  readWithRetry,
  withSession,
  withWaitOptions,
} from '../context.ts';
import type { RangeUpdate } from '../follow.ts';
import { type Interruption, WAIT_OPTIONS, type WaitOptions } from '../limits.ts';
import { rewrite } from '../rewrite.ts';
import { Grant } from '../grant.ts';
import { decodeClaim } from '../../engine/etcd/claim.ts';
import type { TtlOptions } from './lockable.ts';
import { applyOnceOnSession } from '../session/apply.ts';
import type { Session } from '../session/session.ts';

export interface Member {
  /** Unique in the group's history. */
  readonly id: string;
  readonly value: string;
  readonly holder: string | undefined;
  readonly host: string | undefined;
  readonly token: Token;
}

export interface GroupEvent {
  /** `failed`: the session of the member was lost. */
  readonly type: 'joined' | 'changed' | 'left' | 'failed';
  readonly member: Member;
}

export interface JoinOptions extends WaitOptions {
  readonly value?: string | undefined;
}

const JOIN_OPTIONS: OptionNames<JoinOptions> = { ...WAIT_OPTIONS, value: 'string' };

export class Group {
  readonly name: string;
  readonly #context: ClientContext;
  readonly #options: TtlOptions;
  readonly #prefix: Bytes;

  /** @internal */
  constructor(name: string, context: ClientContext, options: TtlOptions = {}) {
    this.#options = options;
    this.name = checkName(name, context.authority.namespace);
    this.#context = context;
    this.#prefix = reservedKey(context.authority.namespace, 'group', name, '');
  }

  join(options: JoinOptions = {}): Promise<Membership> {
    const context = this.#context;
    const { value = '' } = options;
    const join = (interruption: Interruption): Promise<Membership> =>
      withSession(context, this.#options, interruption, (session) =>
        this.#join(session, value, interruption),
      );
    return withWaitOptions(context, options, join, JOIN_OPTIONS);
  }

  async #join(session: Session, value: string, interruption: Interruption): Promise<Membership> {
    const { engine, random } = session.authority;
    const key = claimKey(this.#prefix, `${session.leaseHex}-${toHex(random.bytes(8))}`);
    const remove = { type: 'delete', key } as const;
    const put = {
      type: 'put',
      key,
      value: encodeMember(session, value),
      lease: session.id,
    } as const;
    const request = { success: [put], undo: [remove] };
    const result = await applyOnceOnSession(session, request, interruption);
    if (!result.applied) throw session.abandon();
    session.ensureAlive(result.header);
    const end = async (): Promise<TxnResult> => {
      await markAsLeaving(membership);
      return await engine.txn({ success: [remove] });
    };
    const membership: Membership = new Membership({
      kind: 'group',
      name: this.name,
      lockPrefixes: [],
      session,
      token: tokenAt(session, result.revision),
      key,
      createRevision: result.revision,
      deleteClaim: () => session.sendCleanup(end),
      beforeRevoke: () => markAsLeaving(membership),
    });
    return membership;
  }

  async members(options?: WaitOptions): Promise<Member[]> {
    const { engine } = this.#context.authority;
    const range = prefixRange(this.#prefix);
    const { kvs } = await readWithRetry(this.#context, () => engine.range(range), options);
    return kvs
      .filter((kv) => !isLeaving(kv))
      .sort((a, b) => a.createRevision - b.createRevision)
      .map((kv) => this.#member(kv));
  }

  /** Yields `joined` for each present member, then every change. Ends when `signal` aborts or the client closes. */
  async *events(options: FollowOptions = {}): AsyncGenerator<GroupEvent, void, undefined> {
    const present = new Map<string, KeyValue>();
    const range = prefixRange(this.#prefix);
    for await (const change of followWhileOpen(this.#context, range, options)) {
      for (const { kv, previous } of differences(present, change)) {
        const event = this.#event(kv, previous);
        if (event) yield event;
      }
    }
  }

  #event(kv: KeyValue | undefined, previous: KeyValue | undefined): GroupEvent | undefined {
    const wasPresent = previous && !isLeaving(previous);
    if (!kv) return wasPresent ? { type: 'failed', member: this.#member(previous) } : undefined;
    if (isLeaving(kv))
      return wasPresent ? { type: 'left', member: this.#member(previous) } : undefined;
    return { type: previous ? 'changed' : 'joined', member: this.#member(kv) };
  }

  #member(kv: KeyValue): Member {
    const fields = parseRecord(kv.value);
    const textOf = (field: unknown): string | undefined =>
      typeof field === 'string' ? field : undefined;
    return {
      id: `${binaryString(kv.key.subarray(this.#prefix.length))}@${kv.createRevision}`,
      value: textOf(fields?.value) ?? '',
      holder: textOf(fields?.holder),
      host: textOf(fields?.host),
      token: tokenAt(decodeClaim(kv.value), kv.createRevision),
    };
  }
}

/** The grant of a member. It can be lost like any other grant. */
export class Membership extends Grant {
  /** Changes the value that others see. */
  async update(value: string, options: WaitOptions = {}): Promise<void> {
    this.ensureHeld();
    // An update that arrives while the member leaves must not remove the flag `leaving`.
    if (await rewrite(this, encodeMember(this.session, value), options, [isNotLeaving(this)]))
      return;
    throw new HoldfastError('grant-lost', `"${this.name}": no longer a member`);
  }

  /** Leaves the group. Idempotent. */
  leave(): Promise<void> {
    return this.release();
  }
}

function encodeMember(session: Session, value: string, leaving = false): Bytes {
  if (typeof value !== 'string') {
    throw invalidArgument(`the value of a member: expected text, got ${value}`);
  }
  const { identity, tokenOffset } = session;
  return utf8(JSON.stringify({ ...identity, tokenOffset, value, ...(leaving ? { leaving } : {}) }));
}

function isNotLeaving({ session, key }: Membership): Compare {
  return { key, target: 'value', result: '!=', value: encodeMember(session, '', true) };
}

function isLeaving(kv: KeyValue): boolean {
  return parseRecord(kv.value)?.leaving === true;
}

/**
 * The `leaving` flag is only informative. If the write is refused, for instance by a full store, the member leaves
 * without it.
 */
async function markAsLeaving(membership: Membership): Promise<void> {
  const { session, key, ownership } = membership;
  const value = encodeMember(session, '', true);
  const put = { type: 'put', key, value, lease: session.id } as const;
  const { engine } = session.authority;
  const compare = [ownership(), isNotLeaving(membership)];
  await engine.txn({ compare, success: [put] }).catch((error) => {
    if (isTransient(error)) throw error;
  });
}

/** Yields the new and the previous state of each changed key, and updates `present`. */
function* differences(
  present: Map<string, KeyValue>,
  change: RangeUpdate,
): Generator<{ readonly kv: KeyValue | undefined; readonly previous: KeyValue | undefined }> {
  if (change.type === 'state') {
    const now = new Map(change.kvs.map((kv) => [binaryString(kv.key), kv]));
    for (const [name, previous] of [...present]) {
      if (now.get(name)?.createRevision === previous.createRevision) continue;
      present.delete(name);
      yield { kv: undefined, previous };
    }
    for (const [name, kv] of now) {
      const previous = present.get(name);
      present.set(name, kv);
      if (previous?.modRevision !== kv.modRevision) yield { kv, previous };
    }
    return;
  }
  for (const { type, kv } of change.events) {
    const name = binaryString(kv.key);
    const previous = present.get(name);
    if (type === 'delete') present.delete(name);
    else present.set(name, kv);
    yield { kv: type === 'delete' ? undefined : kv, previous };
  }
}
