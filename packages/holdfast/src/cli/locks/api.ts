/** `holdfast api`: serves any backend's locks as JSON over HTTP. */
import { createServer } from 'node:http';
import { lockApiHandler } from '../../http/locks/handler.ts';
import { loopbackServer } from '../../http/loopback-server.ts';
import { toNodeHandler } from '../../http/node-handler.ts';
import { invalidArgument } from '../../model/errors.ts';
import { hostAndPort, listenAt } from '../address.ts';
import { openClient } from '../client-options.ts';
import { Command } from '../command.ts';
import { URL_OPTION, wholeNumber } from '../options.ts';
import { printMessage } from '../output.ts';
import { waitForStopSignal } from '../signals.ts';

const LOOPBACK = ['127.0.0.1', '::1', 'localhost'];

export const command = new Command('api')
  .description(`Serve a JSON lock API over HTTP for programs in any language

  holdfast api ./locks
  holdfast api postgres://app@db/shop --listen 0.0.0.0:8440

If HOLDFAST_API_SECRET is set, callers must send it as a bearer token. Otherwise, the API only listens on loopback, and any
user on this machine can acquire locks. The API doesn't support TLS, so use a private network or a reverse proxy.`)
  .argument('[url]', URL_OPTION[1])
  .option(
    '--listen <host:port>',
    'Listen on this address (port 0 picks a free port)',
    '127.0.0.1:8440',
  )
  .option('--namespace <prefix>', 'Namespace of the Node.js clients that share these locks')
  .option(
    '--max-waits <n>',
    'Maximum number of acquire requests that can wait at once (default: 1000)',
    wholeNumber(),
  )
  .handle(async ({ url, listen, namespace, maxWaits: waitsMax }) => {
    const secret = process.env.HOLDFAST_API_SECRET;
    const { host = '127.0.0.1' } = hostAndPort('listen', listen);
    if (secret === undefined && !LOOPBACK.includes(host))
      throw invalidArgument(
        `Listening on ${listen} without a secret would let other machines acquire any lock. Set HOLDFAST_API_SECRET.`,
      );
    await using locks = await openClient({ url }, { namespace });
    const server =
      secret === undefined
        ? loopbackServer(lockApiHandler(locks, { path: '/', waitsMax, authorize: () => true }))
        : createServer(toNodeHandler(lockApiHandler(locks, { path: '/', waitsMax, secret })));
    const address = await listenAt(server, listen);
    const stopped = waitForStopSignal();
    printMessage(`locks: http://${address}/v1/locks`);
    await stopped;
    server.close();
    server.closeAllConnections();
    return 0;
  });
