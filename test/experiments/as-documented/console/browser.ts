/** Starts Chromium and a console for it to open. */
import { chromium, type Page } from 'playwright-core';
import { lockNetwork } from '#support/network-lock.ts';
import { listenAt } from '../../../../packages/holdfast/src/cli/address.ts';
import { consoleHandler, type Handler } from '../../../../packages/holdfast/src/http/index.ts';
import { loopbackServer } from '../../../../packages/holdfast/src/http/loopback-server.ts';
import {
  connect,
  type LockClient,
  type LockClientOptions,
} from '../../../../packages/holdfast/src/index.ts';
import { buildConsole } from '../../../../scripts/console.mjs';
import type { Context } from '../../../../scripts/experiment.ts';
import { locate } from '../../../../scripts/packages.mjs';

export const DESKTOP = { width: 1280, height: 800 };

export async function openBrowser({ cleanup }: Context): Promise<Page> {
  const error = await buildConsole();
  if (error !== undefined) throw new Error(error);
  cleanup(await lockNetwork());
  const browser = await chromium.launch({
    executablePath: locate('chromium')!,
    args: ['--no-sandbox'],
  });
  cleanup(() => browser.close());
  return await browser.newPage({ viewport: DESKTOP });
}

export async function openClient(
  { cleanup }: Context,
  url: string,
  options: LockClientOptions = {},
): Promise<LockClient> {
  const locks = await connect(url, { log: () => {}, ...options });
  cleanup(() => locks.close());
  return locks;
}

export const MOUNT = { path: '/', authorize: () => true };

/** Starts a console for the backend at `url`, and returns the console's URL. */
export async function startConsole(context: Context, url: string): Promise<string> {
  return await listen(context, consoleHandler(await openClient(context, url), MOUNT));
}

export async function listen({ cleanup }: Context, handler: Handler): Promise<string> {
  const server = loopbackServer(handler);
  cleanup(() => server.close().closeAllConnections());
  return `http://${await listenAt(server)}/`;
}
