/**
 * Streams changes to holders and records. A notification only signals that something may have
 * changed, so the stream responds by reading the current state.
 */
import { abortable } from '../../base/abort.ts';
import type { LockRequest, RecordUpdate } from '../contract.ts';
import { type Listener, type Listening, RECHECK_MS } from './listener.ts';
import type { Address, Reply } from './protocol.ts';
import { Subscription } from './subscriptions.ts';

/** Followers have to re-register, because the database drops them after a minute. */
const REGISTER_EVERY_MS = 20_000;
const POLL_MS_MIN = 20;
/**
 * A follower rereads whenever any session is due to expire. These minimum intervals keep it from
 * reading constantly when there are many short-lived sessions.
 */
const DUE_PAUSE_MS = { afterChange: 250, idle: 1_000 };
const WHOLE_READ_MS_MAX = 60_000;

interface Source<T> extends Address {
  /** Reads the current state. The response is `undefined` if nothing changed. */
  read(): Promise<Reply<T | undefined>>;
}

export function followHolders(
  listener: Listener,
  name: string,
  signal: AbortSignal,
): AsyncIterable<readonly LockRequest[]> {
  let last: string | undefined;
  const read = async () => {
    const { response, dueMs } = await listener.database.call('holders', { name });
    const previous = last;
    last = JSON.stringify(response);
    return { response: last === previous ? undefined : response.holders, dueMs };
  };
  return follow(listener, { kind: 'holders', topic: name, read }, signal);
}

export function followRecords(
  listener: Listener,
  prefix: string,
  signal: AbortSignal,
): AsyncIterable<RecordUpdate> {
  let cursor: unknown;
  const read = async () => {
    const limitMs = cursor ? undefined : WHOLE_READ_MS_MAX;
    const { response, dueMs } = await listener.database.call(
      'changes',
      { prefix, cursor },
      { limitMs },
    );
    const { cursor: next, ...update } = response;
    cursor = next;
    const hasChanged = update.isWhole || update.records.length + update.deleted.length > 0;
    return { response: hasChanged ? update : undefined, dueMs };
  };
  return follow(listener, { kind: 'records', topic: prefix, read }, signal);
}

async function* follow<T>(
  listener: Listener,
  { kind, topic, read }: Source<T>,
  signal: AbortSignal,
): AsyncIterable<T> {
  const { database } = listener;
  const { clock } = database;
  const address = { kind, topic: [...topic].slice(0, database.topicLength).join('') };
  const subscription = new Subscription(clock);
  const unsubscribe = database.subscriptions.add(address, subscription);
  const register = createRegistration(listener, address);
  let changedAtMs = 0;
  try {
    do {
      subscription.stopTimer();
      subscription.take();
      const isNotified = await abortable(register(), signal);
      const { response, dueMs } = await abortable(read(), signal);
      if (response) changedAtMs = clock.now();
      const pollMs = POLL_MS_MIN + (clock.now() - changedAtMs) / 4;
      subscription.wakeWithin(
        isNotified ? chooseRecheck(dueMs, pollMs) : listener.limitPoll(pollMs),
      );
      if (response) yield response;
    } while (await subscription.wait(signal));
  } catch (error) {
    if (!signal.aborted) throw error;
  } finally {
    unsubscribe();
  }
}

function chooseRecheck(dueMs: number | null, pollMs: number): number {
  const floorMs = Math.min(Math.max(pollMs, DUE_PAUSE_MS.afterChange), DUE_PAUSE_MS.idle);
  return Math.min(Math.max((dueMs ?? RECHECK_MS) + 1, floorMs), RECHECK_MS);
}

/**
 * Returns a function that registers for notifications and resolves to whether they can be expected.
 * It skips the request if it recently registered on the same connection.
 */
function createRegistration(listener: Listener, address: Address): () => Promise<boolean> {
  const { database } = listener;
  const { clock, channel } = database;
  let last: { readonly listening: Listening; readonly untilMs: number } | undefined;
  return async () => {
    const listening = await listener.listen();
    if (!channel || !listening) return false;
    if (last?.listening === listening && clock.now() < last.untilMs) return true;
    await database.call('follow', { ...address, channel });
    last = { listening, untilMs: clock.now() + REGISTER_EVERY_MS };
    return true;
  };
}
