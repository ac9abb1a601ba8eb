/** `holdfast console`: serves the web console for any engine, to this machine only. */
import { describeTarget } from '../engine/open.ts';
import { consoleSite } from '../http/console-site.ts';
import { loopbackServer } from '../http/loopback-server.ts';
import { pathOf } from '../storage/directory-url.ts';
import { openToRead, urlOf } from './client-options.ts';
import { Command } from './command.ts';
import { listenAt } from './metrics-server.ts';
import { URL_OPTION, wholeNumber } from './options.ts';
import { printMessage } from './output.ts';
import { waitForStopSignal } from './signals.ts';
import { isDirectory } from './stores.ts';
import { DATABASE_OPTION, findDatabase } from './work/database.ts';

export const command = new Command('console')
  .description(`show locks, schedules, jobs, effects and refused writes in a browser

  holdfast console ./locks
  holdfast console postgres://app@db/shop --allow-actions

It has no login, and so listens only on 127.0.0.1. Every user of this machine can open it. From another machine, use a
tunnel such as ssh -L.`)
  .argument('[url]', URL_OPTION[1])
  .option('--port <n>', '0 for any free port', wholeNumber(0, 65_535), 8420 as number)
  .option(
    '--namespace <prefix>',
    'that of the clients, to see their schedules, hot locks and refused writes',
  )
  .option(...DATABASE_OPTION)
  .option('--allow-actions', 'let it break locks, control schedules and jobs, and resolve effects')
  .handle(async ({ port, namespace, allowActions = false, ...values }) => {
    await using database = findDatabase({ ...values, namespace });
    const guards = database ? [database] : [];
    await using hf = await openToRead(values, { namespace });
    const url = urlOf(values);
    // A query may contain a password, too.
    const shown = isDirectory(url) ? pathOf(url) : describeTarget(url).replace(/\?.*/s, '');
    const about = { isServer: false, url: shown, label: shown };
    const server = loopbackServer(
      consoleSite('/', { clientFor: () => hf, about, guards, mayChange: () => allowActions }),
    );
    const address = await listenAt(server, `127.0.0.1:${port}`);
    const stopped = waitForStopSignal();
    printMessage(`console: http://${address}/`);
    await stopped;
    server.close();
    server.closeAllConnections();
    return 0;
  });
