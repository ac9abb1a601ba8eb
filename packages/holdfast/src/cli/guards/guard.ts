/** `holdfast guard`: guards services and devices that cannot be changed. */

import { once } from 'node:events';
import { existsSync } from 'node:fs';
import type { Server } from 'node:net';
import { resolve as resolvePath } from 'node:path';
import { unescape as decode } from 'node:querystring';
import { InvalidArgumentError } from 'commander';
import { toPath } from '../../base/node/directories.ts';
import { guardProxy, type HttpRoute } from '../../guard/http/index.ts';
import { isPlain } from '../../guard/http/target.ts';
import { guardStream } from '../../guard/stream/index.ts';
import type { GuardHooks } from '../../integrations/metrics.ts';
import { parseDuration } from '../../model/duration.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { listenAt } from '../address.ts';
import { Command } from '../command.ts';
import { openMetrics } from '../metrics-server.ts';
import { duration, oneOf, repeated } from '../options.ts';
import { print } from '../output.ts';
import { openDevice } from './device.ts';
import { globPattern } from './glob.ts';

export const command = new Command(
  'guard',
).description(`refuse stale tokens in front of a service or a device

  holdfast guard http --upstream http://127.0.0.1:4873 --listen 127.0.0.1:8080
  holdfast guard device --device /dev/ttyS0 --listen 127.0.0.1:9000`);

function proxyVerb(name: string, about: string) {
  return command
    .verb(name, about)
    .option('--listen <host:port>', 'the address for clients')
    .option('--marks <dir>', 'stores the highest token of each resource', './holdfast-marks')
    .option('--metrics <host:port>', 'serve /metrics with the admitted and refused operations');
}

const http = proxyVerb('http', 'a reverse proxy; changes need a current Holdfast-Token')
  .requiredOption('--upstream <url>', 'the service to guard (required)')
  .option('--resource <name>', 'of requests without a route (default: "http", or none with routes)')
  .option(
    '--route <route>',
    "such as 'PUT,POST /x/* NAME [single-use]'; can be repeated, and the first match decides",
    repeated,
  )
  .option(
    '--service-timeout <duration>',
    'how long the service may work on one request, also if the network fails meanwhile',
    duration,
    '5m',
  )
  .option('--grace <duration>', 'how long to wait for clients after SIGTERM', duration, '10s');
http.handle((values) => guardUntilSignal(values, httpGuard));

const device = proxyVerb('device', 'only the connection with the newest token can use the device')
  .requiredOption('--device <place>', 'a path, tcp:HOST:PORT or unix:PATH (required)')
  .option('--resource <name>', 'the name of its lock', 'device')
  .option('--delimiter <byte>', 'the byte that ends a frame, 10 for lines', byte)
  .option(
    '--on-newer <drain|abort>',
    'send or drop the remaining bytes of an older connection',
    oneOf(['drain', 'abort']),
    'drain',
  )
  .option(
    '--drain <duration>',
    'the longest time for sending them; more for a slow device',
    duration,
    '5s',
  );
device.handle((values) => guardUntilSignal(values, deviceGuard));

const SIGNALS = ['SIGTERM', 'SIGINT'];

type Common = Partial<GuardHooks> & { readonly marks: string };
type Values = ReturnType<typeof proxyVerb>['values'];

/** Errors: `unavailable` if it cannot listen, and the error with which `Running.lost` resolves. */
async function guardUntilSignal<V extends Values>(
  values: V,
  start: (values: V, common: Common) => Promise<Running>,
): Promise<number> {
  const metrics = values.metrics === undefined ? undefined : await openMetrics();
  const marks = resolvePath(toPath(values.marks));
  const common = { marks, ...metrics?.hooks.guard };
  const isNew = !existsSync(marks);
  print(`marks in ${marks}${isNew ? ', which is new: it has no marks yet' : ''}`);
  const { server, lost, close } = await start(values, common);
  const page = metrics?.page;
  let failure: unknown;
  try {
    if (page) print(`metrics on ${await listenAt(page, values.metrics, 'metrics')}`);
    print(`guarding on ${await listenAt(server, values.listen)}`);
    const ends = SIGNALS.map((signal) => once(process, signal));
    const [reason] = await Promise.race(lost ? [lost, ...ends] : ends);
    if (HoldfastError.is(reason)) failure = reason;
  } catch (error) {
    failure = error;
  }
  // From here on, a second signal ends the process at once.
  for (const signal of SIGNALS) process.removeAllListeners(signal);
  await close().catch((error: unknown) => {
    // The first failure says why the guard ends.
    failure ??= error;
  });
  page?.close();
  page?.closeAllConnections();
  if (failure) throw failure;
  return 0;
}

interface Running {
  readonly server: Server;
  /** Resolves when the guarded resource is gone for good. */
  readonly lost?: Promise<[HoldfastError]>;
  /** Resolves when no request is under way. */
  close(): Promise<unknown>;
}

function byte(text: string): number {
  if (/^(\d+|0x[\da-f]+)$/i.test(text) && Number(text) < 256) return Number(text);
  throw new InvalidArgumentError('It takes a byte from 0 to 255.');
}

function httpGuard(values: typeof http.values, common: Common): Promise<Running> {
  const { upstream } = values;
  if (!URL.canParse(upstream)) {
    throw invalidArgument('--upstream takes the URL of the service to guard');
  }
  return guardProxy(upstream, {
    ...common,
    resource: values.resource,
    routes: (values.route ?? []).map(parseRoute),
    serviceTimeout: parseDuration(values.serviceTimeout, '--service-timeout'),
    grace: parseDuration(values.grace, '--grace'),
  });
}

/** `PUT,POST /seats/* seats single-use` */
function parseRoute(text: string): HttpRoute {
  const [methods = '', path = '', resource = '', ...rest] = text.trim().split(/\s+/);
  const rule = rest.join(' ');
  if (!path.startsWith('/') || resource === '' || (rule !== '' && rule !== 'single-use')) {
    throw invalidArgument(`--route takes 'METHODS /path/* NAME [single-use]', not ${text}`);
  }
  if (/[*${}]/.test(resource)) {
    const text = `--route takes one fixed lock, not ${resource}: for a lock per path, use guardProxy in a program`;
    throw invalidArgument(text);
  }
  // Routes are compared with the decoded path.
  const glob = decode(path);
  if (!isPlain(glob.replaceAll('*', 'x')) || path.includes('/:')) {
    const text = `--route ${path} would match no request: write * for a part that varies, and leave out the query`;
    throw invalidArgument(text);
  }
  return {
    methods: methods.toUpperCase().split(','),
    path: globPattern(glob),
    resource,
    ...(rule === 'single-use' ? { rule } : {}),
  };
}

async function deviceGuard(
  values: typeof device.values,

  common: Common,
): Promise<Running> {
  const { resource, onNewer, delimiter } = values;
  // Checked before the device is opened, because an open device keeps the process running.
  if (resource === '') throw invalidArgument('--resource takes a name');
  const { stream: device, close } = await openDevice(values.device, {
    directory: common.marks,
    delimiter,
  });
  const options = {
    ...common,
    resource,
    onNewer,
    delimiter,
    drain: parseDuration(values.drain, '--drain'),
  };
  const guard = await guardStream(device, options).catch(async (error) => {
    await close();
    throw error;
  });
  const lost = new Promise<[HoldfastError]>((resolve) => {
    device.once('close', () => {
      const cause = device.errored ? ` (${device.errored.message})` : '';
      const text = `the device at ${values.device} was closed${cause}; start the guard again`;
      resolve([new HoldfastError('unavailable', text)]);
    });
  });
  return { server: guard.server, lost, close: () => guard.close().then(close) };
}
