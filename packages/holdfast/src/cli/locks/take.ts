/** `holdfast lock take`: acquires a lock that outlives this process. */
import { hostname, userInfo } from 'node:os';
import { openClient } from '../client-options.ts';
import { EXIT } from '../exit-codes.ts';
import { tryPrint } from '../output.ts';
import { exitBySignal, waitForStopSignal } from '../signals.ts';
import { acquire, lockCommand } from './acquire.ts';

export const command = lockCommand('take')
  .description(`take a lock by hand, until it is released or its time is over

  grant=$(holdfast lock take deploy)
  holdfast lock renew "$grant"                               before 10 minutes are over
  holdfast lock release "$grant"

Prints a text. With it, other processes act on the same lock: the commands above, and client.resume(text) in a
program. Guards accept it as the grant.`)
  .option('--ttl <duration>', 'for how long, unless it is renewed', '10m')
  .handle(async ({ lock: name, ttl, ...values }) => {
    await using hf = await openClient(values, { holder: userName() });
    // A signal aborts the wait. If the process just exited, the claim would stay in the queue until its session ends.
    const stopping = new AbortController();
    const ending = waitForStopSignal().finally(() => stopping.abort());
    try {
      const grant = await acquire(hf, name, values, stopping.signal);
      if (!grant) return EXIT.notAcquired;
      const text = await grant.detach({ ttl });
      if (await tryPrint(text)) return 0;
      // Without the text, the lock could not be used or released.
      await (await hf.resume(text)).release();
      return EXIT.unavailable;
    } catch (error) {
      if (!stopping.signal.aborted) throw error;
      return exitBySignal(await ending);
    }
  });

function userName(): string {
  try {
    return `${userInfo().username}@${hostname()}`;
  } catch {
    // In a container, the user may have only a number.
    return `${process.getuid?.()}@${hostname()}`;
  }
}
