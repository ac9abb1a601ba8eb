/** `holdfast api`: serves the locks of any backend as plain JSON over HTTP. */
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
  .description(`serve locks as plain JSON over HTTP, for programs in any language

  holdfast api ./locks
  holdfast api postgres://app@db/shop --listen 0.0.0.0:8440

If HOLDFAST_API_SECRET is set, callers must send it as a bearer token. Without it, the command listens only on loopback,
and every user of this machine can take locks. It has no TLS: use a private network or a proxy.`)
  .argument('[url]', URL_OPTION[1])
  .option('--listen <host:port>', 'port 0 for any free one', '127.0.0.1:8440')
  .option('--namespace <prefix>', 'that of the Node clients which share these locks')
  .option('--max-waits <n>', 'acquires that may wait at once (default: 1000)', wholeNumber())
  .handle(async ({ url, listen, namespace, maxWaits: waitsMax }) => {
    const secret = process.env.HOLDFAST_API_SECRET;
    const { host = '127.0.0.1' } = hostAndPort('listen', listen);
    if (secret === undefined && !LOOPBACK.includes(host))
      throw invalidArgument(
        `other machines could take every lock at ${listen}: set HOLDFAST_API_SECRET`,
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
