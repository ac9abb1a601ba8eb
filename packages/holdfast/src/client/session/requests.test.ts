/** Tests the error that a call reports when it times out. */

import { expect, test } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import { seededRandom } from '../../base/random.ts';
import { HoldfastError } from '../../model/errors.ts';
import { Requests } from './requests.ts';

test("a timeout error includes the backend's last error, even if a later request got no response", async () => {
  const clock = new ManualClock();
  const requests = new Requests(clock, seededRandom(1), () => {});
  const { signal } = new AbortController();
  const reject = () => Promise.reject(new HoldfastError('unavailable', 'still recovering'));
  await expect(requests.once(reject, 100, signal)).rejects.toThrow('still recovering');
  const slow = requests.once(() => new Promise(() => {}), 100, signal).catch((error) => error);
  clock.advance(100);
  expect(await slow).toMatchObject({ message: 'The request timed out.' });
  expect(requests.timeoutError(2_000).message).toContain('still recovering');
});
