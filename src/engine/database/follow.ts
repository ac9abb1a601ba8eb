/** Follows holders and records. A notification only says that something may have changed, and the stream then reads. */
import { abortable } from '../../base/abort.ts';
import type { Claim, RecordUpdate } from '../contract.ts';
import { choosePause, type Database } from './database.ts';
import type { Address, Reply } from './protocol.ts';
import { Subscription } from './subscriptions.ts';

/** The database remembers a follower for a minute. */
const REGISTER_EVERY_MS = 20_000;
const POLL_MS_MIN = 20;
const WHOLE_READ_MS_MAX = 60_000;

interface Source<T> extends Address {
  /** The answer is `undefined` if nothing has changed. */
  read(): Promise<Reply<T | undefined>>;
}

export function followHolders(
  database: Database,
  name: string,
  signal: AbortSignal,
): AsyncIterable<readonly Claim[]> {
  let last: string | undefined;
  const read = async () => {
    const { answer, dueMs } = await database.call('holders', { name });
    const previous = last;
    last = JSON.stringify(answer);
    return { answer: last === previous ? undefined : answer, dueMs };
  };
  return follow(database, { kind: 'holders', topic: name, read }, signal);
}

export function followRecords(
  database: Database,
  prefix: string,
  signal: AbortSignal,
): AsyncIterable<RecordUpdate> {
  let cursor: unknown;
  const read = async () => {
    const limitMs = cursor ? undefined : WHOLE_READ_MS_MAX;
    const { answer, dueMs } = await database.call('changes', { prefix, cursor }, { limitMs });
    const { cursor: next, ...update } = answer;
    cursor = next;
    const hasChanged = update.isWhole || update.records.length + update.deleted.length > 0;
    return { answer: hasChanged ? update : undefined, dueMs };
  };
  return follow(database, { kind: 'records', topic: prefix, read }, signal);
}

async function* follow<T>(
  database: Database,
  { kind, topic, read }: Source<T>,
  signal: AbortSignal,
): AsyncIterable<T> {
  const { clock } = database;
  const address = { kind, topic: [...topic].slice(0, database.topicLength).join('') };
  const subscription = new Subscription(clock);
  const unsubscribe = database.subscriptions.add(address, subscription);
  const register = createRegistration(database, address);
  let changedAtMs = 0;
  try {
    do {
      subscription.stopTimer();
      subscription.take();
      const { answer, dueMs } = await abortable(register().then(read), signal);
      if (answer) changedAtMs = clock.now();
      subscription.wakeWithin(
        choosePause(database, dueMs, POLL_MS_MIN + (clock.now() - changedAtMs) / 4),
      );
      if (answer) yield answer;
    } while (await subscription.wait(signal));
  } catch (error) {
    if (!signal.aborted) throw error;
  } finally {
    unsubscribe();
  }
}

/** Returns a function that asks for notifications, unless that was done lately on the same connection. */
function createRegistration(database: Database, address: Address): () => Promise<void> {
  const { clock, channel } = database;
  let last: { readonly listening: unknown; readonly untilMs: number } | undefined;
  return async () => {
    const listening = database.listen();
    if (!channel || (last && last.listening === listening && clock.now() < last.untilMs)) return;
    await listening;
    await database.call('follow', { ...address, channel });
    last = { listening, untilMs: clock.now() + REGISTER_EVERY_MS };
  };
}
