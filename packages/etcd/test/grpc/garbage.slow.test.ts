/**
 * Tests that per-call garbage isn't promoted to V8's old generation. A `Set` or `Map` that every
 * call passes through retains deleted entries until the next full collection (see `UnorderedSet`).
 * Two such collections once cost the client a quarter of its throughput.
 */
import { getHeapSpaceStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { expect, test } from 'vitest';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { KVService } from '../../src/wire/messages/methods.ts';
import { GrpcClient } from '../../src/wire/net/client/grpc-client.ts';
import { startEcho } from './echo.ts';

const AT_ONCE = 64;
const CALLS = 20_000;
/** With such a `Set` it was 900. */
const BYTES_PER_CALL = 50;

setFlagsFromString('--expose-gc');
const collect = runInNewContext('gc') as () => void;

function oldBytes(): number {
  return getHeapSpaceStatistics().find((space) => space.space_name === 'old_space')!
    .space_used_size;
}

test('the garbage of calls does not reach the old generation', async () => {
  const echo = await startEcho();
  const client = new GrpcClient({ port: echo.server.port });
  let left = 0;
  let before = 0;
  const caller = async (): Promise<void> => {
    while (left-- > 0) {
      await client.unary(KVService.Range, { key: utf8('now') });
      if (left !== CALLS) continue;
      // Collects during the calls, so that their shared structures are in the old generation from
      // now on.
      collect();
      before = oldBytes();
    }
  };
  const grown: number[] = [];
  for (let round = 0; round < 7; round++) {
    left = 2 * CALLS;
    await Promise.all(Array.from({ length: AT_ONCE }, caller));
    grown.push(oldBytes() - before);
  }
  // Few rounds include a full collection, which hides the growth. The median excludes them.
  expect(grown.sort((a, b) => a - b)[3]).toBeLessThan(CALLS * BYTES_PER_CALL);
  await client.close();
  await echo.close();
});
