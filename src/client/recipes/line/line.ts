/**
 * The waiting line of a lock or an election.
 *
 * A claim is a key below the prefix of the line, attached to the lease of the session. Claims are ordered by
 * their create revisions. Each waiting claim watches only its predecessor, so a handover wakes one waiter.
 * After waiting, it reads its own key again, because its lease may have ended or an operator may have
 * removed the claim.
 *
 *   prefix            "orders/42/"
 *   orders/42/7a3f    created at 10, held
 *   orders/42/51c0    created at 12            watches 7a3f
 *   orders/42/7a3f-1  created at 15            watches 51c0; another task of the first session
 *
 * A holder marks its claim as held. When a marked predecessor is gone, no other claim can be before this
 * one, so the cost of a handover does not depend on the length of the line. Clients of etcd do not mark
 * their claims. After such a claim, the line is read again.
 */
import { backOff } from '../../../base/backoff.ts';
import { type Bytes, binaryString, startsWith } from '../../../base/bytes.ts';
import { HoldfastError } from '../../../model/errors.ts';
import { prefixRange } from '../../../kv/model/range.ts';
import type {
  Compare,
  Header,
  KeyValue,
  Operation,
  OperationResult,
  RangeOperation,
  Revision,
  TxnRequest,
  TxnResult,
} from '../../../kv/model/transaction.ts';
import { canResumeWatch } from '../authority/authority.ts';
import type { Interruption } from '../../limits.ts';
import type { Attempt } from '../../session/attempt.ts';
import type { Session } from '../../session/session.ts';
import { decodeClaim, isClaim } from '../../../engine/etcd/claim.ts';
import { type JoinLimit, joinLimitOf } from './join-limit.ts';
import { type ClaimsRead, readClaims } from '../../../engine/etcd/read-claims.ts';

/** The number of newest claims that joining reads. The predecessor is nearly always among them. */
const CLAIMS_READ = 8;

/** The position of a claim in its lines. */
export interface Place {
  readonly createRevision: Revision;
  readonly header: Header;
  /** No other claim was before this one when it was made, so it holds the lock. */
  readonly isFirst: boolean;
  /** The newest claims of each line, as read by the joining transaction. */
  readonly newest: readonly (readonly KeyValue[])[];
}

/** Whether a claim must wait for this earlier one. */
type Blocks = (other: KeyValue) => boolean;

export interface Line {
  readonly session: Session;
  readonly prefix: Bytes;
  /** Identifies the lock in `enclosingGrants`. A read-write lock has several lines. */
  readonly lockPrefix: string;
  readonly joinLimit: JoinLimit;
  readonly blocks: Blocks;
  /** Whether holders mark their claims. In elections the value belongs to the user. */
  readonly marksHolds: boolean;
  /** The prefix of new claims. */
  readonly keyPrefix: Bytes;
  /** Whether new claims are below `prefix`, so that `empty` also covers them. */
  readonly coversOwnKeys: boolean;
  /** True while the line has no claim. */
  readonly empty: Compare;
  readonly newest: RangeOperation;
}

export interface LineOptions {
  /** Default true. */
  readonly marksHolds?: boolean;
  /** Default: every claim in the line itself, not those in lines below it. */
  readonly blocks?: Blocks;
  /** The prefix of new claims. Default: the prefix of the line. */
  readonly keyPrefix?: Bytes;
  /** The common prefix of all lines of the lock. Default: the prefix of the line. */
  readonly lockPrefix?: Bytes;
}

/** Returns the constant parts of requests for this line. They may be cached for the session. */
export function lineOf(session: Session, prefix: Bytes, options: LineOptions = {}): Line {
  const { marksHolds = true, keyPrefix = prefix } = options;
  const lockPrefix = binaryString(options.lockPrefix ?? prefix);
  return {
    session,
    prefix,
    lockPrefix,
    joinLimit: joinLimitOf(session, lockPrefix),
    marksHolds,
    blocks: options.blocks ?? ((other) => isClaim(prefix, other)),
    keyPrefix,
    coversOwnKeys: startsWith(keyPrefix, prefix),
    empty: emptyLine(prefix),
    newest: newestClaims(prefix),
  };
}

/** True while there is no key below `prefix`. */
export function emptyLine(prefix: Bytes): Compare {
  const { key, end } = prefixRange(prefix);
  return { key, end, target: 'create', result: '=', value: 0 };
}

/** True while the key that was created at this revision exists. */
export function hasCreateRevision(key: Bytes, createRevision: Revision): Compare {
  return { key, target: 'create', result: '=', value: createRevision };
}

function newestClaims(prefix: Bytes): RangeOperation {
  const { key, end } = prefixRange(prefix);
  const order = { sortTarget: 'create', sortOrder: 'descend' } as const;
  return { type: 'range', key, end, ...order, limit: CLAIMS_READ };
}

/** The key of a claim in one of its lines. */
export interface ClaimPart {
  readonly line: Line;
  readonly key: Bytes;
}

export interface LineEntry {
  readonly attempt: Attempt;
  /** At least one. */
  readonly parts: readonly ClaimPart[];
  /** Earlier claims with these keys were deleted by this revision. */
  readonly freeSince: Revision;
  /** The writes that take the lock. */
  readonly holdWrites: readonly Operation[];
  /** The writes that join the lines. */
  readonly waitWrites: () => readonly Operation[];
  /** If false and one of the lines is not empty, the attempt is closed instead. */
  readonly mayWait: boolean;
  readonly interruption?: Interruption | undefined;
}

/**
 * Takes the lock if all lines are empty, and joins them otherwise. A repeated request finds its own key and
 * changes nothing. Returns `undefined` if a line is not empty and the claim may not wait.
 */
export function joinLines(session: Session, entry: LineEntry): Promise<Place | undefined> {
  entry.attempt.timesSent = 0;
  return sendJoin(session, entry);
}

/**
 * Like `joinLines`, but first sends only the branch for empty lines, which costs the authority much less. A late copy of
 * that request does nothing that a copy of the whole request would not do.
 */
export function joinEmptyLines(session: Session, entry: LineEntry): Promise<Place | undefined> {
  const request = { compare: comparisonsToHold(entry), success: entry.holdWrites };
  return send(session, entry, request, () => {
    // The short request was answered, so it no longer counts as in flight.
    entry.attempt.timesSent--;
    return sendJoin(session, entry);
  });
}

function sendJoin(session: Session, entry: LineEntry): Promise<Place | undefined> {
  return send(session, entry, joinRequest(entry), (answer) => joined(session, entry, answer));
}

function send(
  session: Session,
  { attempt, parts, interruption }: LineEntry,
  request: TxnRequest,
  onNotEmpty: (answer: TxnResult) => Promise<Place | undefined>,
): Promise<Place | undefined> {
  const { engine } = session.authority;
  // No other claim on this line can share the revision: the comparison covers the key.
  const shareRevision = parts.length === 1 && parts[0]!.line.coversOwnKeys;
  const sendOnce = (): Promise<TxnResult> => {
    attempt.timesSent++;
    return engine.txn(request, { shareRevision });
  };
  return session.call(sendOnce, interruption).then((answer) => {
    attempt.isBegun = true;
    if (!answer.succeeded) return onNotEmpty(answer);
    const { header } = answer;
    return { createRevision: header.revision, header, isFirst: true, newest: [] };
  });
}

/** True while the attempt is open, and the claim does not exist. */
function comparisonsOfNewClaim({ attempt, parts }: LineEntry): Compare[] {
  return [attempt.openCondition, ...parts.map(({ key }) => hasCreateRevision(key, 0))];
}

function comparisonsToHold(entry: LineEntry): Compare[] {
  const { attempt, parts } = entry;
  const compare = parts[0]!.line.coversOwnKeys
    ? [attempt.openCondition]
    : comparisonsOfNewClaim(entry);
  for (const { line } of parts) compare.push(line.empty);
  return compare;
}

function joinRequest(entry: LineEntry): TxnRequest {
  const { attempt, parts, holdWrites, waitWrites, mayWait } = entry;
  const joining: Operation = {
    type: 'txn',
    compare: comparisonsOfNewClaim(entry),
    success: mayWait ? waitWrites() : [attempt.close()],
    failure: parts.map(({ key }) => ({ type: 'range', key })),
  };
  const failure = [joining, ...parts.map(({ line }) => line.newest)];
  return { compare: comparisonsToHold(entry), success: holdWrites, failure };
}

async function joined(
  session: Session,
  entry: LineEntry,
  { header, results }: TxnResult,
): Promise<Place | undefined> {
  const { attempt, parts, mayWait, interruption } = entry;
  const [nested, ...reads] = results;
  if (nested?.type !== 'txn') throw new Error('expected the result of a nested transaction');
  const newest = reads.map(kvsOf);
  const claims = nested.succeeded ? [] : nested.results.flatMap(kvsOf);
  if (claims.length > 0 && claims.length < parts.length) {
    await deleteClaims(session, claims, interruption);
    // Otherwise a late copy of the next request could join after the release.
    if (attempt.mayBeClosed) attempt.restart();
    return await joinLines(session, entry);
  }
  const own = claims[0];
  // A restore has brought an earlier claim back. Mistaking it for the new claim would repeat its token.
  if (own && own.createRevision <= entry.freeSince) throw session.abandon();
  if (!mayWait && !own) {
    attempt.reopen();
    const place = { createRevision: header.revision + 1, header, newest };
    if (await isBlocked(parts, place, interruption)) return undefined;
    // The claims below the prefix belong to other locks, so this line is free.
    return await joinLines(session, { ...entry, mayWait: true });
  }
  if (!nested.succeeded && !own) {
    if (!attempt.mayBeClosed) throw session.abandon();
    attempt.restart();
    return await joinLines(session, entry);
  }
  const isMarked = own !== undefined && decodeClaim(own.value).heldSinceMs !== undefined;
  const isFirst = isMarked && parts[0]!.line.marksHolds;
  return { createRevision: own?.createRevision ?? header.revision, header, isFirst, newest };
}

/**
 * Deletes the remaining keys of a multi-lock claim that lost a key before the client learned that the claim exists. The
 * comparisons keep a late copy of the request from deleting a newer claim.
 */
async function deleteClaims(
  session: Session,
  claims: readonly KeyValue[],
  interruption: Interruption | undefined,
): Promise<void> {
  const success = claims.map(({ key, createRevision }): Operation => {
    const compare = [hasCreateRevision(key, createRevision)];
    return { type: 'txn', compare, success: [{ type: 'delete', key }] };
  });
  await session.call(() => session.authority.engine.txn({ success }), interruption);
}

/** Whether an earlier claim is in one of the lines. */
export async function isBlocked(
  parts: readonly ClaimPart[],
  { createRevision, header, newest }: Omit<Place, 'isFirst'>,
  interruption: Interruption | undefined,
): Promise<boolean> {
  for (const [i, { line }] of parts.entries()) {
    const read = { header, kvs: newest[i]! };
    if (await findPredecessor(line, createRevision, read, interruption)) return true;
  }
  return false;
}

function kvsOf(result: OperationResult | undefined): readonly KeyValue[] {
  return result?.type === 'range' ? result.kvs : [];
}

/** An earlier claim that blocks, and the header of its read. */
export interface Predecessor {
  readonly claim: KeyValue;
  readonly header: Header;
}

/** Returns the newest blocking claim before `createRevision`. `read` contains the newest claims if they were read already. */
export async function findPredecessor(
  line: Line,
  createRevision: Revision,
  read?: ClaimsRead,
  interruption?: Interruption,
): Promise<Predecessor | undefined> {
  const { session, prefix } = line;
  const { engine } = session.authority;
  const findIn = ({ header, kvs }: ClaimsRead): Predecessor | undefined => {
    const before = kvs.filter((kv) => kv.createRevision < createRevision && line.blocks(kv));
    const [claim] = before.sort((a, b) => b.createRevision - a.createRevision);
    return claim && { claim, header };
  };
  const known = read && findIn(read);
  if (known || (read && read.kvs.length < CLAIMS_READ)) return known;
  // Limited, because thousands of claims may need this read at the same time when their predecessors give up.
  return await line.joinLimit.run(async () => {
    const request = { ...line.newest, maxCreateRevision: createRevision - 1 };
    const newest = await session.call(() => engine.range(request), interruption);
    const found = findIn(newest);
    if (found || !newest.more) return found;
    const txn = (request: TxnRequest): Promise<TxnResult> =>
      session.call(() => engine.txn(request), interruption);
    return findIn(await readClaims(txn, prefix));
  }, interruption);
}

export interface Waiting {
  readonly interruption: Interruption;
  /** Called when the predecessor changes or becomes the holder. */
  readonly onChange: (predecessor: KeyValue) => void;
}

/** Waits until no claim is before this one in the line. The caller must then confirm its own claim. */
export async function waitForTurn(
  line: Line,
  createRevision: Revision,
  first: Predecessor,
  waiting: Waiting,
): Promise<void> {
  let predecessor: Predecessor | undefined = first;
  while (predecessor) {
    waiting.onChange(predecessor.claim);
    const last = await waitUntilGone(line.session, predecessor, waiting);
    const record = decodeClaim(last.value);
    if (line.marksHolds && record.heldSinceMs !== undefined && !record.delayed) return;
    predecessor = await findPredecessor(line, createRevision, undefined, waiting.interruption);
  }
}

/** Waits until the claim with this create revision is gone. Returns its last state. */
async function waitUntilGone(
  session: Session,
  { claim, header }: Predecessor,
  waiting: Waiting,
): Promise<KeyValue> {
  const { authority } = session;
  let last = claim;
  // Not before the revision of the claim, because an earlier claim may have had the same key.
  let from = Math.max(header.revision, claim.modRevision) + 1;
  for (let attempt = 0; ; attempt++) {
    try {
      const end = await watchOnce(session, last, from, waiting);
      if (end) return end;
    } catch (error) {
      if (waiting.interruption.interrupted || !canResumeWatch(error)) throw error;
    }
    await waiting.interruption.race(backOff(authority, attempt));
    const { kvs, header: now } = await session.call(
      () => authority.engine.range({ key: claim.key }),
      waiting.interruption,
    );
    const present = kvs[0];
    if (present?.createRevision !== claim.createRevision) return last;
    last = present;
    from = now.revision + 1;
  }
}

async function watchOnce(
  session: Session,
  claim: KeyValue,
  startRevision: Revision,
  waiting: Waiting,
): Promise<KeyValue | undefined> {
  const { interruption, onChange } = waiting;
  const watch = session.authority.engine.watch({ key: claim.key, startRevision });
  watch.created.catch(() => {});
  const iterator = watch[Symbol.asyncIterator]();
  let last = claim;
  try {
    for (;;) {
      const step = await interruption.race(iterator.next());
      if (step.done) return undefined;
      for (const { type, kv } of step.value.events) {
        if (type === 'delete' || kv.createRevision !== claim.createRevision) return last;
        last = kv;
        onChange(kv);
      }
    }
  } finally {
    void watch.close().catch(() => {});
  }
}

/**
 * Checks after the wait that the claim still exists, and marks it as held with the writes in `hold`.
 * Repeating the request changes nothing. Throws if one of its keys is gone. The token contains the offset of the
 * returned header.
 */
export async function confirmHold(
  session: Session,
  parts: readonly ClaimPart[],
  createRevision: Revision,
  hold: readonly Operation[],
  interruption: Interruption,
): Promise<Header> {
  const { engine } = session.authority;
  const markHeld: Operation = {
    type: 'txn',
    compare: [{ key: parts[0]!.key, target: 'version', result: '=', value: 1 }],
    success: hold,
  };
  const compare = parts.map(({ key }) => hasCreateRevision(key, createRevision));
  const success = hold.length > 0 ? [markHeld] : [];
  const answer = await session.call(() => engine.txn({ compare, success }), interruption);
  session.ensureAlive(answer.header);
  if (answer.succeeded) return answer.header;
  // If the lease is gone as well, this ends the session, and the caller can join the line again.
  await session.call(() => engine.keepAlive(session.id), interruption);
  throw new HoldfastError('grant-lost', 'the claim was removed while it waited', {
    reason: 'broken',
  });
}
