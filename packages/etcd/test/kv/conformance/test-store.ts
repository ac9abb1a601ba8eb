/**
 * Wraps a store with shorthand methods for keys under a test case's prefix. When the case finishes,
 * it closes all watches and revokes all leases. Works with either a manual clock or real time.
 */

import { fail } from '../../../../../test/suites/expect.ts';
import { eventually, turn } from '../../../../../test/support/waiting.ts';
import { type Bytes, concatBytes, EMPTY, text, utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { type ManualClock, sleep } from '../../../../holdfast/src/base/clock.ts';
import { systemClock } from '../../../../holdfast/src/base/node/system.ts';
import type { Kv } from '../../../src/kv/contract.ts';
import type { LeaseGrant } from '../../../src/kv/model/lease.ts';
import { type KeyRange, prefixRange } from '../../../src/kv/model/range.ts';
import type {
  Compare,
  DeleteOperation,
  KeyValue,
  LeaseId,
  Operation,
  OperationResult,
  PutOperation,
  RangeOperation,
  RangeRequest,
  RangeResult,
  Revision,
  TxnRequest,
  TxnResult,
} from '../../../src/kv/model/transaction.ts';
import type { Event, WatchRequest } from '../../../src/kv/model/watch/watch.ts';
import { WatchRecorder } from '../watch-recorder.ts';

/** A store opened for one case. */
export interface Fixture {
  readonly kv: Kv;
  /** The store's clock, if it is a manual one. */
  readonly clock?: ManualClock | undefined;
  /** The prefix of all keys of the case. */
  readonly prefix: Uint8Array;
  /** How long the case waits, in real time, for something that must happen. */
  readonly patienceMs?: number;
  /** Closes the store and opens a new one with the same data. */
  reopen?(): Promise<Kv>;
  /** Closes the store and removes its data. */
  dispose(): Promise<void>;
}

/** How long after its TTL a lease may expire. */
export const EXPIRY_LATE_MS = 3_000;

export type PutOptions = Omit<PutOperation, 'type' | 'key' | 'value'> & { value?: Bytes | string };

/** One key, or a range of keys, by their names below the prefix. */
export type KeyOrRange = string | readonly [from: string, to: string];

/** A key-value pair with key and value as text, and the key without its prefix. */
export interface PlainKv {
  readonly key: string;
  readonly value: string;
  readonly create: Revision;
  readonly mod: Revision;
  readonly version: number;
  readonly lease: LeaseId;
}

export class TestStore {
  readonly clock: ManualClock | undefined;
  readonly prefix: Bytes;
  readonly #fixture: Fixture;
  readonly #followers: WatchRecorder[] = [];
  readonly #leases = new Set<LeaseId>();
  #kv: Kv;

  constructor(fixture: Fixture) {
    this.#fixture = fixture;
    this.#kv = fixture.kv;
    this.clock = fixture.clock;
    this.prefix = fixture.prefix;
  }

  get kv(): Kv {
    return this.#kv;
  }

  // Keys and ranges

  key(name: string | Bytes): Bytes {
    return concatBytes(this.prefix, typeof name === 'string' ? utf8(name) : name);
  }

  /** The part of a key after the prefix, as text. */
  name(key: Bytes): string {
    return text(key.subarray(this.prefix.length));
  }

  get everything(): KeyRange {
    return prefixRange(this.prefix);
  }

  where(where: KeyOrRange): KeyRange {
    if (typeof where === 'string') return { key: this.key(where) };
    return { key: this.key(where[0]), end: this.key(where[1]) };
  }

  // Operations as data

  putOp(name: string, value: Bytes | string = '', options: PutOptions = {}): PutOperation {
    const bytes = typeof value === 'string' ? utf8(value) : value;
    return { ...options, type: 'put', key: this.key(name), value: bytes };
  }

  /** A put with `ignoreValue`, which must not have a value. */
  ignoreValueOp(name: string, options: PutOptions = {}): PutOperation {
    return { ...options, type: 'put', key: this.key(name), value: EMPTY, ignoreValue: true };
  }

  deleteOp(where: KeyOrRange, options: { prevKv?: boolean } = {}): DeleteOperation {
    return { ...options, type: 'delete', ...this.where(where) };
  }

  rangeOp(where: KeyOrRange, options: Partial<RangeRequest> = {}): RangeOperation {
    return { ...this.where(where), ...options, type: 'range' };
  }

  /** Compares `version = 0`: true if the key does not exist. */
  missing(name: string): Compare {
    return { key: this.key(name), target: 'version', result: '=', value: 0 };
  }

  // Requests

  txn(request: TxnRequest): Promise<TxnResult> {
    return this.kv.txn(request);
  }

  run(...success: Operation[]): Promise<TxnResult> {
    return this.kv.txn({ success });
  }

  /** Puts one key and returns the revision. */
  async put(name: string, value: Bytes | string = '', options: PutOptions = {}): Promise<Revision> {
    return (await this.run(this.putOp(name, value, options))).header.revision;
  }

  async putPrev(name: string, value: string): Promise<KeyValue | undefined> {
    const result = await this.run(this.putOp(name, value, { prevKv: true }));
    return asPut(result.results[0]).prevKv;
  }

  /** Deletes keys and returns the revision. */
  async remove(where: KeyOrRange): Promise<Revision> {
    return (await this.run(this.deleteOp(where))).header.revision;
  }

  async get(name: string, options: Partial<RangeRequest> = {}): Promise<PlainKv | undefined> {
    const { kvs } = await this.kv.range({ key: this.key(name), ...options });
    return kvs[0] && this.plain(kvs[0]);
  }

  /** Reads a range, by default all keys of the case. */
  range(
    options: Partial<RangeRequest> = {},
    where: KeyRange = this.everything,
  ): Promise<RangeResult> {
    return this.kv.range({ ...where, ...options });
  }

  /** The names of the keys in a range, in the order of the answer. */
  async names(
    options: Partial<RangeRequest> = {},
    where: KeyRange = this.everything,
  ): Promise<readonly string[]> {
    return (await this.range(options, where)).kvs.map((kv) => this.name(kv.key));
  }

  async revision(): Promise<Revision> {
    return (await this.range({ limit: 1 })).header.revision;
  }

  plain(kv: KeyValue): PlainKv {
    return {
      key: this.name(kv.key),
      value: text(kv.value),
      create: kv.createRevision,
      mod: kv.modRevision,
      version: kv.version,
      lease: kv.lease,
    };
  }

  // Watches

  /** Creates a watch, by default over all keys of the case. It is closed when the case ends. */
  async watch(
    options: Partial<WatchRequest> = {},
    where: KeyRange = this.everything,
  ): Promise<WatchRecorder> {
    const follower = this.startWatch(options, where);
    await follower.created();
    return follower;
  }

  /** Like `watch`, without waiting until the watch is created. */
  startWatch(
    options: Partial<WatchRequest> = {},
    where: KeyRange = this.everything,
  ): WatchRecorder {
    const request = { ...where, ...options };
    const watch = this.kv.watch(request);
    const follower = new WatchRecorder(watch, request, this.#fixture.patienceMs);
    this.#followers.push(follower);
    return follower;
  }

  /** Formats events as `put a=1 @5` or `delete a @6`, with revisions relative to `base`. */
  describe(events: readonly Event[], base: Revision): readonly string[] {
    return events.map((event) => {
      const what = this.name(event.kv.key);
      const at = event.kv.modRevision - base;
      return event.type === 'put'
        ? `put ${what}=${text(event.kv.value)} @${at}`
        : `delete ${what} @${at}`;
    });
  }

  // Leases and time

  /** A short TTL that is still long enough for a case. */
  get ttlMs(): number {
    return Math.max(this.kv.capabilities.leaseTtlMsMin, this.clock ? 5_000 : 0);
  }

  /** Grants a lease that does not expire during the case. */
  grantLong(): Promise<LeaseGrant> {
    return this.grant(3_600_000);
  }

  async grant(ttlMs: number = this.ttlMs, id?: LeaseId): Promise<LeaseGrant> {
    const grant = await this.kv.grantLease(id === undefined ? { ttlMs } : { ttlMs, id });
    this.#leases.add(grant.id);
    return grant;
  }

  /** Lets time pass, by the manual clock or in real time. */
  async advance(ms: number): Promise<void> {
    if (this.clock) {
      this.clock.advance(ms);
      await turn();
    } else await sleep(systemClock, ms);
  }

  /** Lets at most `ms` pass until `condition` is true. Fails otherwise. */
  async passUntil(condition: () => Promise<boolean>, ms: number, what: string): Promise<void> {
    const stepMs = 100;
    for (let passed = 0; passed < ms; passed += stepMs) {
      await this.advance(stepMs);
      if (await condition()) return;
    }
    if (!this.clock) fail(`waited ${ms} ms for: ${what}`);
    await eventually(condition, what, 2_000);
  }

  // Lifecycle

  async reopen(): Promise<Kv> {
    if (!this.#fixture.reopen) fail('this fixture cannot reopen its store');
    this.#kv = await this.#fixture.reopen();
    return this.#kv;
  }

  async dispose(): Promise<void> {
    for (const follower of this.#followers) await follower.close().catch(() => {});
    for (const id of this.#leases) await this.kv.revokeLease(id).catch(() => {});
    await this.#fixture.dispose();
  }
}

export function asRange(
  result: OperationResult | undefined,
): Extract<OperationResult, { type: 'range' }> {
  return result?.type === 'range' ? result : fail(`expected a range result, got ${result?.type}`);
}

export function asPut(
  result: OperationResult | undefined,
): Extract<OperationResult, { type: 'put' }> {
  return result?.type === 'put' ? result : fail(`expected a put result, got ${result?.type}`);
}

export function asDelete(
  result: OperationResult | undefined,
): Extract<OperationResult, { type: 'delete' }> {
  return result?.type === 'delete' ? result : fail(`expected a delete result, got ${result?.type}`);
}

export function asNested(
  result: OperationResult | undefined,
): Extract<OperationResult, { type: 'txn' }> {
  return result?.type === 'txn' ? result : fail(`expected a nested result, got ${result?.type}`);
}
