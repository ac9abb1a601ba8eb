/**
 * Tracks a group's current members, with events when they join, change, leave, or fail.
 *
 * Each member is a shared lock request. Before leaving, a member writes a farewell record that
 * lasts a minute, so that others can tell a graceful exit from a lost session.
 */
import type { LockRequest } from '../../backend/contract.ts';
import { checkName, checkText, reservedKey } from '../../model/names.ts';
import type { OptionNames } from '../../model/options.ts';
import type { Token } from '../../model/token.ts';
import { acquire } from '../acquire.ts';
import type { ClientContext } from '../context.ts';
import { Grant, type GrantInit } from '../grant.ts';
import {
  type ObserveOptions,
  WAIT_OPTIONS,
  type WaitOptions,
  whileOpen,
  withLimits,
} from '../limits.ts';
import type { TtlOptions } from './lockable.ts';

/** @beta */
export interface Member {
  /** An ID that's never reused in this group. */
  readonly id: string;
  readonly value: string;
  readonly holder: string | undefined;
  readonly host: string | undefined;
  readonly token: Token;
}

/** @beta */
export interface GroupEvent {
  /**
   * `failed` usually means that the member's session was lost. You also get it for a member that
   * left, if the backend didn't record that within a second or you read the event a minute late.
   */
  readonly type: 'joined' | 'changed' | 'left' | 'failed';
  readonly member: Member;
}

/** @beta */
export interface JoinOptions extends WaitOptions {
  readonly value?: string | undefined;
}

const JOIN_OPTIONS: OptionNames<JoinOptions> = { ...WAIT_OPTIONS, value: 'string' };
const FAREWELL_TTL_MS = 60_000;
const FAREWELL_WAIT_MS = 1_000;

/** @beta */
export class Group {
  readonly name: string;
  readonly #context: ClientContext;
  readonly #options: TtlOptions;
  readonly #queue: string;

  /** @internal */
  constructor(name: string, context: ClientContext, options: TtlOptions = {}) {
    this.name = checkName(name, context.namespace);
    this.#context = context;
    this.#options = options;
    this.#queue = context.namespace + reservedKey('group', name);
  }

  join(options: JoinOptions = {}): Promise<Membership> {
    const { name } = this;
    const context = this.#context;
    const join = async (signal: AbortSignal): Promise<Membership> => {
      const value = checkText(options.value ?? '', 'value');
      const request = {
        ttl: this.#options.ttl,
        name,
        names: [this.#queue],
        mode: 'shared',
        value,
        wait: true,
      } as const;
      const lockRequest = (await acquire(context, request, signal))!;
      return new Membership({ context, lockRequest, kind: 'group', name });
    };
    return withLimits(context, options, join, { names: JOIN_OPTIONS });
  }

  async members(options: WaitOptions = {}): Promise<Member[]> {
    const { holders } = await withLimits(this.#context, options, (signal) =>
      this.#context.reader.queue(this.#queue, signal),
    );
    return holders.map(toMember);
  }

  /**
   * Yields `joined` for each current member, and then each change. It may miss a member that only
   * stays briefly. Stops when `signal` aborts or the client closes.
   */
  events(options: ObserveOptions = {}): AsyncGenerator<GroupEvent, void, undefined> {
    return whileOpen(this.#context, options, (signal) => this.#events(signal));
  }

  async *#events(signal: AbortSignal): AsyncIterable<GroupEvent> {
    const { reader } = this.#context;
    let before = new Map<Token, Member>();
    for await (const holders of reader.followHolders(this.#queue, signal)) {
      const now = new Map(holders.map((lockRequest) => [lockRequest.token, toMember(lockRequest)]));
      for (const [token, member] of before) {
        if (now.has(token)) continue;
        const farewell = await reader.record(farewellKey(this.#context, this.name, token), signal);
        yield { type: farewell ? 'left' : 'failed', member };
      }
      for (const [token, member] of now) {
        const known = before.get(token);
        if (known?.value !== member.value) yield { type: known ? 'changed' : 'joined', member };
      }
      before = now;
    }
  }
}

/** A group member's grant. It can be lost like any other grant. @beta */
export class Membership extends Grant {
  /** @internal */
  constructor(init: GrantInit) {
    const beforeRelease = (): Promise<void> => sayFarewell(init);
    super({ ...init, beforeRelease });
    const { lastWrites } = init.context.sessions;
    lastWrites.add(beforeRelease);
    this.onEnd(() => lastWrites.delete(beforeRelease));
  }

  /** Changes the value that others see. */
  update(value: string, options: WaitOptions = {}): Promise<void> {
    return this.setValue(value, options);
  }

  /** Leaves the group. It's safe to call twice. */
  leave(): Promise<void> {
    return this.release();
  }
}

/**
 * The farewell record is only informational. If it can't be written, for example because the store
 * is full, the member leaves anyway.
 */
async function sayFarewell({ context, name, lockRequest }: GrantInit): Promise<void> {
  const changes = [
    { key: farewellKey(context, name, lockRequest.token), value: '', isEphemeral: true },
  ];
  const say = async (signal: AbortSignal): Promise<void> => {
    const session = await context.sessions.openUnrenewed(FAREWELL_TTL_MS, signal);
    await session.send({ type: 'write', expect: [], holds: lockRequest.holds, changes }, signal);
  };
  await withLimits(context, { waitTimeout: FAREWELL_WAIT_MS }, (signal) =>
    say(signal).catch(() => {}),
  );
}

function farewellKey({ namespace }: ClientContext, group: string, token: Token): string {
  return namespace + reservedKey('farewell', group, `token-${token}`);
}

function toMember({ token, value = '', holder, host }: LockRequest): Member {
  return { id: String(token), value, holder, host, token };
}
