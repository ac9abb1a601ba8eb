/** A lock API replica that runs in a separate process, and dies without closing its sessions. */
import { holdfast, waitForOutput } from '#support/cli.ts';
import { eventually } from '#support/waiting.ts';
import { Caller } from './caller.ts';

interface Wait {
  readonly body: { readonly name: string };
  readonly key: string;
  /** A caller that's connected to another replica. */
  readonly observer: Caller;
}

/**
 * Kills a replica while it's handling an acquire, which leaves its lock request as the lock's only
 * waiter.
 */
export async function killWhileWaiting(url: string, { body, key, observer }: Wait): Promise<void> {
  const run = holdfast(['api', url, '--listen', '127.0.0.1:0']);
  try {
    const [origin] = await waitForOutput(run, /http:\/\/127\.0\.0\.1:\d+/);
    new Caller(origin).acquire({ ...body, waitMs: 60_000 }, key).catch(() => {});
    await eventually(
      async () => (await observer.inspect(body.name)).waiters.length === 1,
      'the waiter',
    );
  } finally {
    run.child.kill('SIGKILL');
    await run.ended;
  }
}
