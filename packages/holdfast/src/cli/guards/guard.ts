/**
 * `holdfast guard`: checks fencing tokens in front of services and devices that you can't modify.
 */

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
).description(`Reject stale fencing tokens in front of a service or device

  holdfast guard http --upstream http://127.0.0.1:4873 --listen 127.0.0.1:8080
  holdfast guard device --device /dev/ttyS0 --listen 127.0.0.1:9000`);

function proxyVerb(name: string, about: string) {
  return command
    .verb(name, about)
    .option('--listen <host:port>', 'Listen for clients on this address')
    .option(
      '--marks <dir>',
      "Store each resource's highest token in this directory",
      './holdfast-marks',
    )
    .option(
      '--metrics <host:port>',
      'Serve counts of accepted and rejected operations at /metrics',
    );
}

const http = proxyVerb(
  'http',
  'Run a reverse proxy that requires a current Holdfast-Token header for writes',
)
  .requiredOption('--upstream <url>', 'URL of the service to protect (required)')
  .option(
    '--resource <name>',
    `Lock name for requests that don't match a route (default: "http", or none if you pass --route)`,
  )
  .option(
    '--route <route>',
    "Map requests to a lock, as in 'PUT,POST /x/* NAME [single-use]' (repeatable, first match wins)",
    repeated,
  )
  .option(
    '--service-timeout <duration>',
    'Assume that your service finishes every request within this time. If the network fails mid-request, newer lock holders wait this long',
    duration,
    '5m',
  )
  .option(
    '--grace <duration>',
    'Wait this long for clients to finish after SIGTERM',
    duration,
    '10s',
  );
http.handle((values) => guardUntilSignal(values, httpGuard));

const device = proxyVerb(
  'device',
  'Run a proxy that only lets the connection with the newest token use a device',
)
  .requiredOption(
    '--device <address>',
    'Device to protect: a path, tcp:HOST:PORT, or unix:PATH (required)',
  )
  .option('--resource <name>', "Name of the device's lock", 'device')
  .option('--delimiter <byte>', 'Byte that ends a frame, such as 10 for a newline', byte)
  .option(
    '--on-newer <drain|abort>',
    "When a newer token arrives, send (drain) or drop (abort) the older connection's remaining bytes",
    oneOf(['drain', 'abort']),
    'drain',
  )
  .option(
    '--drain <duration>',
    "Maximum time to spend sending an older connection's remaining bytes (increase it for slow devices)",
    duration,
    '5s',
  );
device.handle((values) => guardUntilSignal(values, deviceGuard));

const SIGNALS = ['SIGTERM', 'SIGINT'];

type Common = Partial<GuardHooks> & { readonly marks: string };
type Values = ReturnType<typeof proxyVerb>['values'];

/**
 * Runs the guard until it's told to stop. Throws `unavailable` if it can't listen, or the error
 * from `Running.lost`.
 */
async function guardUntilSignal<V extends Values>(
  values: V,
  start: (values: V, common: Common) => Promise<Running>,
): Promise<number> {
  const metrics = values.metrics === undefined ? undefined : await openMetrics();
  const marks = resolvePath(toPath(values.marks));
  const common = { marks, ...metrics?.hooks.guard };
  const isNew = !existsSync(marks);
  print(`storing high-water marks in ${marks}${isNew ? ', which is new and empty' : ''}`);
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
  // From here on, a second signal kills the process immediately.
  for (const signal of SIGNALS) process.removeAllListeners(signal);
  await close().catch((error: unknown) => {
    // Keep the first error, since it explains why the guard is stopping.
    failure ??= error;
  });
  page?.close();
  page?.closeAllConnections();
  if (failure) throw failure;
  return 0;
}

interface Running {
  readonly server: Server;
  /** Resolves when the guarded resource is permanently gone. */
  readonly lost?: Promise<[HoldfastError]>;
  /** Resolves once no requests are in flight. */
  close(): Promise<unknown>;
}

function byte(text: string): number {
  if (/^(\d+|0x[\da-f]+)$/i.test(text) && Number(text) < 256) return Number(text);
  throw new InvalidArgumentError('Expected a byte from 0 to 255.');
}

function httpGuard(values: typeof http.values, common: Common): Promise<Running> {
  const { upstream } = values;
  if (!URL.canParse(upstream)) {
    throw invalidArgument('--upstream must be the URL of the service to protect.');
  }
  return guardProxy(upstream, {
    ...common,
    resource: values.resource,
    routes: (values.route ?? []).map(parseRoute),
    serviceTimeout: parseDuration(values.serviceTimeout, '--service-timeout'),
    grace: parseDuration(values.grace, '--grace'),
  });
}

/** Parses a `--route` value, such as `PUT,POST /seats/* seats single-use`. */
function parseRoute(text: string): HttpRoute {
  const [methods = '', path = '', resource = '', ...rest] = text.trim().split(/\s+/);
  const rule = rest.join(' ');
  if (!path.startsWith('/') || resource === '' || (rule !== '' && rule !== 'single-use')) {
    throw invalidArgument(
      `--route must look like 'METHODS /path/* NAME [single-use]', got "${text}".`,
    );
  }
  if (/[*${}]/.test(resource)) {
    const text = `--route requires a fixed lock name, got "${resource}". For one lock per path, call guardProxy from your own code.`;
    throw invalidArgument(text);
  }
  // Decode the pattern, because it's matched against the decoded request path.
  const glob = decode(path);
  if (!isPlain(glob.replaceAll('*', 'x')) || path.includes('/:')) {
    const text = `--route ${path} would never match a request. Use * for the parts that vary, and leave out the query string.`;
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
  // Validate this first, because an open device would keep the process from exiting.
  if (resource === '') throw invalidArgument("--resource can't be empty.");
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
      const text = `The device at ${values.device} was closed${cause}. Restart the guard.`;
      resolve([new HoldfastError('unavailable', text)]);
    });
  });
  return { server: guard.server, lost, close: () => guard.close().then(close) };
}
