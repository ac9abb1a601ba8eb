import { createSecretKey, randomBytes } from 'node:crypto';
import { expect, test } from 'vitest';
import { eventually } from '../../../../test/support/waiting.ts';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { ServerFixture } from '../../test/security/server-fixture.ts';
import { KVService, WatchService } from '../wire/messages/methods.ts';
import { signedAuthTokens } from './access/tokens.ts';

test('a stream whose token has expired still accepts long messages', async () => {
  const clock = new ManualClock({ wallMs: 1_800_000_000_000 });
  const tokens = signedAuthTokens({
    secret: createSecretKey(randomBytes(32)),
    ttlMs: 60_000,
    clock,
  });
  await using fixture = await ServerFixture.openWithAccessControl({ tokens });
  const token = await fixture.token('root');
  const client = fixture.client({ metadata: [['token', token]] });
  let [created, isEnded] = [0, false];
  const listener = {
    onMessage() {
      created++;
    },
    onEnd() {
      isEnded = true;
    },
  };
  const stream = client.stream(WatchService.Watch, { listener });
  stream.send({ createRequest: { key: utf8('a') } });
  await eventually(() => created === 1, 'the first watch');
  clock.advance(61_000);
  await expect(client.unary(KVService.Range, { key: utf8('a') })).rejects.toThrow(/token/);
  stream.send({ createRequest: { key: utf8('a'.repeat(100_000)) } });
  await eventually(() => created === 2 || isEnded, 'the second watch');
  expect(isEnded).toBe(false);
});
