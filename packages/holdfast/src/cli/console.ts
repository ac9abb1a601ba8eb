/**
 * `holdfast console`: serves the web console for a lock backend and a database, on localhost only.
 */

import { loopbackServer } from '../http/loopback-server.ts';
import { consoleSite } from '../operator/console/site.ts';
import { listenAt } from './address.ts';
import { Command } from './command.ts';
import { CommandStores, DATABASE_OPTION } from './jobs/stores.ts';
import { NAMESPACE_OPTION, URL_OPTION, wholeNumber } from './options.ts';
import { printMessage } from './output.ts';
import { waitForStopSignal } from './signals.ts';

export const command = new Command('console')
  .description(`Browse locks, schedules, jobs, effects, and rejected writes in a web console

  holdfast console ./locks
  holdfast console postgres://app@db/shop --allow-actions
  holdfast console --database mysql://app@db/shop

The console has no login, so it only listens on 127.0.0.1. Any user on this machine can open it. To reach it from another
machine, use a tunnel such as ssh -L.`)
  .argument('[url]', URL_OPTION[1])
  .option(
    '--port <n>',
    'Listen on this port, or on any free port if 0',
    wholeNumber(0, 65_535),
    8420 as number,
  )
  .option(...NAMESPACE_OPTION)
  .option(...DATABASE_OPTION)
  .option(
    '--allow-actions',
    'Allow breaking locks, controlling schedules and jobs, resolving effects, and viewing payloads and responses',
  )
  .handle(async ({ port, allowActions = false, ...values }) => {
    await using stores = new CommandStores(values);
    await requireOneStore(stores);
    const about = { isCommand: true, url: stores.backendName };
    const server = loopbackServer(consoleSite({ stores, about, mayChange: () => allowActions }));
    const address = await listenAt(server, `127.0.0.1:${port}`);
    const stopped = waitForStopSignal();
    printMessage(`console: http://${address}/`);
    await stopped;
    server.close();
    server.closeAllConnections();
    return 0;
  });

/** One reachable store is enough to start. The console reports that the other one is down. */
async function requireOneStore(stores: CommandStores): Promise<void> {
  const searches = [stores.findClient(), stores.findDatabase()];
  try {
    await Promise.any(searches.map(async (search) => (await search) ?? Promise.reject()));
  } catch (error) {
    throw (error as AggregateError).errors.find(Boolean) ?? stores.explainAbsence();
  }
}
