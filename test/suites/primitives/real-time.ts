/**
 * Waits in real time when the primitive suite runs on real servers, and then gives a busy server
 * time to send its pending responses.
 */
import { sleep } from '../../../packages/holdfast/src/base/clock.ts';
import { systemClock } from '../../../packages/holdfast/src/base/node/system.ts';
import type { Fixture } from './world.ts';

/**
 * The longest wait for pending responses. It needs a limit because some requests are meant to block
 * or never get a response.
 */
const RESPONSE_MS_MAX = 5_000;
const POLL_MS = 5;

export const advanceRealTime: Fixture['advance'] = async (ms, _settle, isIdle) => {
  await sleep(systemClock, ms);
  const giveUpAt = systemClock.now() + RESPONSE_MS_MAX;
  while (!isIdle() && systemClock.now() < giveUpAt) await sleep(systemClock, POLL_MS);
};
