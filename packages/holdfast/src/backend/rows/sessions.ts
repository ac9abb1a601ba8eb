/** Applies a session's batches, and ends sessions. */
import { utf8 } from '../../base/bytes.ts';
import { crc32c } from '../../base/checksum.ts';
import { tokenByClock } from '../../model/new-epoch.ts';
import type { Token } from '../../model/token.ts';
import { type Batch, LIMITS, type Operation, type SessionId, sessionEnded } from '../contract.ts';
import type { Calls } from '../database/protocol.ts';
import type { Draft } from './draft.ts';
import { PartialMachine } from './partial-machine.ts';
import { markExpired, readMeta, type StoredSession } from './state.ts';

/** Ending a session releases at most as much in one commit as a batch can. */
const ENDED_AT_ONCE = LIMITS.operations;

/** `counterCount` is how many counter rows the store has. */
export function applyBatch(draft: Draft, batch: Batch, counterCount: number): Calls['apply'][1] {
  const { nowMs } = draft.snapshot;
  const session = draft.get<StoredSession>(`s${batch.session}`);
  // A duplicate only needs its session's row, so it can't conflict with other sessions.
  const operations = batch.number === session?.number ? [] : batch.operations;
  const { names, keys, numbered } = findTouched(operations, session);
  const counters = new Set(numbered.map((name) => `t${crc32c(utf8(name)) % counterCount}`));
  // Tokens track the clock, so that they keep increasing even after a restore that we can't detect.
  const lastToken = Math.max(
    tokenByClock(nowMs),
    readMeta(draft).floor,
    ...Array.from(counters, (key) => draft.get<Token>(key) ?? 0),
  );
  const part = new PartialMachine(draft, { session, names, keys, lastToken });
  // Only check for the session now, so that even a draft without rows learns which ones to load.
  const results = session && part.machine.apply(batch, nowMs);
  if (!results) throw sessionEnded(batch.session);
  const reached = part.machine.status().lastToken;
  if (reached > lastToken) for (const key of counters) draft.set(key, reached);
  part.saveQueues();
  // Save the session even for a duplicate batch. InnoDB can show a commit just before it's durable,
  // so only a new commit proves that the results will survive a crash.
  draft.set(`s${batch.session}`, session);
  return { results: [...results], notices: part.notices };
}

/** If the session is too large for one commit, this ends part of it, and leaves the rest as an expired session. */
export function endSession(draft: Draft, id: SessionId): void {
  const session = draft.get<StoredSession>(`s${id}`);
  const rest = session && releaseSome(draft, session);
  if (rest) {
    draft.set(`s${id}`, rest);
    markExpired(draft, id);
  } else for (const key of [`s${id}`, `d${id}`]) if (draft.get(key)) draft.set(key, null);
}

/** Returns what's left of the session, if anything. */
function releaseSome(draft: Draft, session: StoredSession): StoredSession | undefined {
  const [requests, keys] = [Object.entries(session.requests), [...session.keys]];
  const part = new PartialMachine(draft, {
    session,
    names: requests.splice(0, ENDED_AT_ONCE).flatMap(([, names]) => names),
    keys: keys.splice(0, ENDED_AT_ONCE),
  });
  part.machine.end(session.id, draft.snapshot.nowMs);
  part.saveQueues();
  if (requests.length + keys.length === 0) return undefined;
  // Without an epoch, the session can't apply any more batches.
  return { ...session, epoch: '', requests: Object.fromEntries(requests), keys };
}

/** Lists the locks and records that a batch uses. The ones in `numbered` may get a new token or version. */
function findTouched(operations: readonly Operation[], session: StoredSession | undefined) {
  const touched = { names: [] as string[], keys: [] as string[], numbered: [] as string[] };
  for (const operation of operations) {
    if (operation.type === 'request') {
      touched.names.push(...operation.names);
      touched.numbered.push(...operation.names);
    } else if (operation.type === 'write') {
      touched.names.push(...operation.holds.map(({ name }) => name));
      touched.keys.push(...[...operation.expect, ...operation.changes].map(({ key }) => key));
      touched.numbered.push(...operation.changes.map(({ key }) => key));
    } else if ('hold' in operation) touched.names.push(operation.hold.name);
    else touched.names.push(...(session?.requests[operation.id] ?? []));
  }
  return touched;
}
