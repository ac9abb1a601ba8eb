/** `holdfast take`: acquires a lock that outlives this process. */
import { hostname, userInfo } from 'node:os';
import { parseArgs } from 'node:util';
import { CLIENT_OPTIONS, openClient, singleArgument, URL_USAGE } from '../client-options.ts';
import type { Command } from '../command.ts';
import { EXIT } from '../exit-codes.ts';
import { exitBySignal, waitForStopSignal } from '../signals.ts';
import { acquire, LOCK_OPTIONS, LOCK_USAGE } from './acquire.ts';

const TTL = '10m';

export const command: Command = {
  about: 'take a lock by hand, until it is released or its time is over',
  usage: `holdfast take: take a lock by hand, until it is released or its time is over

  grant=$(holdfast take deploy)
  holdfast renew "$grant"                               before 10 minutes are over
  holdfast release "$grant"

  --ttl DURATION    for how long, unless it is renewed                              (${TTL})
  --holder TEXT     the holder that other users see                     (this user and host)
${LOCK_USAGE}
  --json            has no effect, because the output is always JSON
${URL_USAGE}

Prints a text. With it, other processes act on the same lock: the commands above, and client.resume(text) in a
program. Guards accept it as the grant.`,
  async run(args) {
    const options = {
      ...CLIENT_OPTIONS,
      ...LOCK_OPTIONS,
      holder: { type: 'string' },
      json: { type: 'boolean' },
    } as const;
    const { values, positionals } = parseArgs({ args: [...args], options, allowPositionals: true });
    const name = singleArgument(positionals, 'holdfast take LOCK');
    const { ttl = TTL, holder = userName(), ...rest } = values;
    await using hf = await openClient(rest, { holder });
    // A signal aborts the wait. If the process just exited, the claim would stay in the line until its lease ends.
    const stopping = new AbortController();
    const ending = waitForStopSignal().finally(() => stopping.abort());
    try {
      const grant = await acquire(hf, name, values, stopping.signal);
      if (!grant) return EXIT.notAcquired;
      const text = await grant.detach({ ttl });
      if (await print(text)) return 0;
      // Without the text, the lock could not be used or released.
      await (await hf.resume(text)).release();
      return EXIT.unavailable;
    } catch (error) {
      if (!stopping.signal.aborted) throw error;
      return exitBySignal(await ending);
    }
  },
};

/** Resolves to false if the line could not be written. */
function print(line: string): Promise<boolean> {
  return new Promise((resolve) => process.stdout.write(`${line}\n`, (error) => resolve(!error)));
}

function userName(): string {
  try {
    return `${userInfo().username}@${hostname()}`;
  } catch {
    // In a container, the user may have only a number.
    return `${process.getuid?.()}@${hostname()}`;
  }
}
