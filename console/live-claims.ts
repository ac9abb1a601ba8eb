/**
 * All claims below a prefix as a signal: read once, then updated by a watch. After an error everything
 * is read again.
 */
import { signal } from '@preact/signals';
import { utf8 } from '../src/base/bytes.ts';
import { type KeyRange, prefixRange } from '../src/kv/model/range.ts';
import type { KeyValue } from '../src/kv/model/transaction.ts';
import type { HoldfastError } from '../src/model/errors.ts';
import { rangeResultToModel } from '../src/wire/messages/convert.ts';
import { KVService } from '../src/wire/messages/methods.ts';
import { watchChanges } from './changes.ts';
import { ClaimIndex, type ClaimSnapshot } from './claim-index.ts';
import type { Gateway } from './gateway.ts';
import { repeatUntilAborted, throttle } from './timers.ts';

/** How many keys are searched for claims. */
export const KEYS_MAX = 20_000;
/** Reads in one transaction; etcd's limit is 128. */
const READS_PER_TXN = 100;
/** How many seconds `changeRates` goes back. */
export const RATE_SECONDS = 120;

export type ConnectionState =
  | { readonly type: 'reading' }
  | { readonly type: 'live' }
  | { readonly type: 'failed'; readonly error: HoldfastError };

const NOTHING: ClaimSnapshot = {
  lines: [],
  header: { revision: 0, era: 0 },
  keys: 0,
  scannedTo: undefined,
};
export const snapshot = signal<ClaimSnapshot>(NOTHING);
export const connection = signal<ConnectionState>({ type: 'reading' });
/** Changes in each of the last seconds, the newest last. */
export const changeRates = signal<readonly number[]>(Array(RATE_SECONDS).fill(0));

let changesThisSecond = 0;

/** Called once a second; moves the window of `changeRates` on. */
export function advanceRates(): void {
  changeRates.value = [...changeRates.value.slice(1), changesThisSecond];
  changesThisSecond = 0;
}

/** Called for another user or prefix, so that nothing of the former one stays on the screen. */
export function resetClaims(): void {
  snapshot.value = NOTHING;
  connection.value = { type: 'reading' };
}

/** Keeps `snapshot` current until `stop` aborts. */
export async function followClaims(
  gateway: Gateway,
  below: string,
  stop: AbortSignal,
): Promise<void> {
  const range = prefixRange(utf8(below));
  connection.value = { type: 'reading' };
  await repeatUntilAborted(stop, () => readAndWatch(gateway, range, stop), {
    onError: (error) => {
      connection.value = { type: 'failed', error };
    },
  });
}

async function readAndWatch(gateway: Gateway, range: KeyRange, stop: AbortSignal): Promise<void> {
  const { key, end: rangeEnd } = range;
  const request = { key, rangeEnd, keysOnly: true, limit: KEYS_MAX };
  const read = rangeResultToModel(await gateway.call(KVService.Range, request, stop));
  const index = new ClaimIndex(read);
  const { revision } = read.header;
  const claims = read.kvs.filter((kv) => index.isClaim(kv));
  for await (const kv of readValues(gateway, claims, revision, stop)) index.put(kv);
  const show = (): void => {
    snapshot.value = index.snapshot();
  };
  const showing = throttle(show);
  show();
  connection.value = { type: 'live' };
  try {
    for await (const changes of watchChanges(gateway, revision + 1, { range, signal: stop })) {
      index.apply(changes);
      changesThisSecond += changes.events.length;
      showing.schedule();
    }
  } finally {
    showing.cancel();
  }
}

async function* readValues(
  gateway: Gateway,
  kvs: readonly KeyValue[],
  revision: number,
  stop: AbortSignal,
): AsyncGenerator<KeyValue> {
  for (let at = 0; at < kvs.length; at += READS_PER_TXN) {
    const reads = kvs.slice(at, at + READS_PER_TXN);
    const success = reads.map(({ key }) => ({ requestRange: { key, revision } }));
    const { responses } = await gateway.call(KVService.Txn, { success }, stop);
    for (const { responseRange } of responses) yield* responseRange?.kvs ?? [];
  }
}
