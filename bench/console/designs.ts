/**
 * The client process for `bench console`. It runs either with summaries and an open console, or
 * with neither.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { connect } from '../../packages/holdfast/src/client/client.ts';
import {
  CONSOLE_HEADER,
  type Overview,
} from '../../packages/holdfast/src/operator/console/protocol.ts';
import { holdfast, type Locks, locksOf, serveLoads } from '../support/lock-client.ts';

export const PROGRAM: string = import.meta.url;

async function unwatched(url: string): Promise<Locks> {
  const client = await connect(url, { log: () => {} });
  client.context.summaries.countWait = () => {};
  return locksOf(client);
}

/**
 * `urls` holds the backend and console URLs. This sends the same requests as the console's first
 * screen, but skips rendering, which would happen on another machine.
 */
async function watched(urls: string): Promise<Locks> {
  const [backend, address] = urls.split(' ');
  const { run, close } = await holdfast(backend!);
  let isOpen = true;
  const poll = async (): Promise<void> => {
    while (isOpen) {
      const response = await fetch(`${address}?api=overview`, {
        headers: { [CONSOLE_HEADER]: '1' },
      });
      if (!response.ok) throw new Error(await response.text());
      await pause(((await response.json()) as Overview).nextInMs);
    }
  };
  void poll();
  return {
    run,
    close() {
      isOpen = false;
      return close();
    },
  };
}

if (process.argv[1] === import.meta.filename) serveLoads({ unwatched, watched });
