/** `holdfast console`: serves the web console for a backend and a database, to this machine only. */

import { loopbackServer } from '../http/loopback-server.ts';
import { consoleSite } from '../operator/console/site.ts';
import { listenAt } from './address.ts';
import { Command } from './command.ts';
import { CommandStores, DATABASE_OPTION } from './jobs/stores.ts';
import { NAMESPACE_OPTION, URL_OPTION, wholeNumber } from './options.ts';
import { printMessage } from './output.ts';
import { waitForStopSignal } from './signals.ts';

export const command = new Command('console')
  .description(`show locks, schedules, jobs, effects and refused writes in a browser

  holdfast console ./locks
  holdfast console postgres://app@db/shop --allow-actions
  holdfast console --database mysql://app@db/shop

It has no login, and so listens only on 127.0.0.1. Every user of this machine can open it. From another machine, use a
tunnel such as ssh -L.`)
  .argument('[url]', URL_OPTION[1])
  .option('--port <n>', '0 for any free port', wholeNumber(0, 65_535), 8420 as number)
  .option(...NAMESPACE_OPTION)
  .option(...DATABASE_OPTION)
  .option(
    '--allow-actions',
    'let it break locks, control schedules and jobs, resolve effects, and show their inputs and answers',
  )
  .handle(async ({ port, allowActions = false, ...values }) => {
    await using stores = new CommandStores(values);
    await requireOneStore(stores);
    const about = { isServer: false, isCommand: true, url: stores.backendName };
    const server = loopbackServer(
      consoleSite('/', { storesFor: () => stores, about, mayChange: () => allowActions }),
    );
    const address = await listenAt(server, `127.0.0.1:${port}`);
    const stopped = waitForStopSignal();
    printMessage(`console: http://${address}/`);
    await stopped;
    server.close();
    server.closeAllConnections();
    return 0;
  });

/** The console starts during the outage of one store, and shows that. */
async function requireOneStore(stores: CommandStores): Promise<void> {
  const searches = [stores.findClient(), stores.findDatabase()];
  try {
    await Promise.any(searches.map(async (search) => (await search) ?? Promise.reject()));
  } catch (error) {
    throw (error as AggregateError).errors.find(Boolean) ?? stores.explainAbsence();
  }
}
