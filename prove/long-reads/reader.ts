/**
 * Reads as much as the server allows, without a pause: counts and pages at the newest and at an old
 * revision, and watches that catch up with the whole history.
 */
import { utf8 } from '../../src/base/bytes.ts';
import { KVService, WatchService } from '../../src/wire/messages/methods.ts';
import { GrpcClient } from '../../src/wire/net/client/grpc-client.ts';
import { runInBackground } from '../support/priority.ts';

runInBackground();
const [port = '', oldest = ''] = process.argv.slice(2);
const client = new GrpcClient({ port: Number(port) });
const ALL = { key: utf8('key/'), rangeEnd: utf8('key0') };
const PAGE = 1_000;
const PAGES = 20;
const WATCHES = 10;

let done = 0;

async function pages(revision: number): Promise<void> {
  let key = ALL.key;
  for (let page = 0; page < PAGES; page++) {
    const { kvs } = await client.unary(KVService.Range, { ...ALL, key, revision, limit: PAGE });
    const last = kvs.at(-1);
    if (!last) return;
    key = Uint8Array.of(...last.key, 0);
  }
}

/** Watches an unchanging key from an old revision on, until the watch has caught up. */
async function watchFrom(revision: number, index: number): Promise<void> {
  const watch = client.stream(WatchService.Watch);
  const createRequest = { key: utf8(`quiet/${index}`), startRevision: revision };
  watch.send({ createRequest });
  watch.send({ progressRequest: {} });
  const responses = watch.responses()[Symbol.asyncIterator]();
  await responses.next();
  await responses.next();
  watch.cancel();
}

const READS = [
  () => client.unary(KVService.Range, { ...ALL, countOnly: true }),
  () => client.unary(KVService.Range, { ...ALL, countOnly: true, revision: Number(oldest) }),
  () => pages(0),
  () => pages(Number(oldest)),
  () => Promise.all(Array.from({ length: WATCHES }, (_, i) => watchFrom(Number(oldest), i))),
];

process.on('disconnect', () => process.exit());
process.on('message', () => process.send?.(done));
process.send?.('running');
for (;;) {
  for (const read of READS) {
    await read();
    done++;
  }
}
