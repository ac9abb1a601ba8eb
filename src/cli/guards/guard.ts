/** `holdfast guard`: guards services and devices that cannot be changed. */

import { once } from 'node:events';
import { existsSync } from 'node:fs';
import type { Server } from 'node:net';
import { unescape as decode } from 'node:querystring';
import { parseArgs } from 'node:util';
import { toPath } from '../../base/node/directories.ts';
import { systemClock } from '../../base/node/system.ts';
import type { SealRule } from '../../guard/grants/guard-options.ts';
import { createGuardProxy, HttpGuard, type HttpRoute } from '../../guard/http/index.ts';
import { isPlain } from '../../guard/http/target.ts';
import { FileMarks } from '../../guard/marks/mark-store.ts';
import { StreamGuard } from '../../guard/stream.ts';
import { type GuardHooks, holdfastMetrics } from '../../metrics.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { type Command, checkOptionDependencies, runVerb } from '../command.ts';
import { listenAt, metricsServer } from '../metrics-server.ts';
import { openDevice } from './device.ts';
import { globPattern } from './glob.ts';
import { sealKeysFrom } from './seal-keys.ts';

const USAGE = `holdfast guard: refuse stale tokens in front of a service, a device or a branch

  holdfast guard http --upstream http://127.0.0.1:4873 --listen 127.0.0.1:8080
      a reverse proxy; requests that may change something need a current Holdfast-Token
      --resource NAME            the resource of requests without a route       (http; refused if there are routes)
      --route 'PUT,POST /x/* NAME [single-use]'   can be repeated; the first match decides
      --forward-token            forward the token to the service
      --behind-proxy             keep X-Forwarded-For and similar headers, because another proxy in front sets them
      --work SECONDS             how long the service may work on one request, also if the network fails meanwhile (300)
      --grace SECONDS            after SIGTERM: wait for clients, then close their connections (10)

  holdfast guard device --device /dev/ttyS0 --listen 127.0.0.1:9000
      only the connection with the newest token can use the device
      --device PATH | tcp:HOST:PORT | unix:PATH
      --resource NAME            (device)
      --delimiter N              the byte that ends a frame, 10 for lines
      --on-newer drain|abort     send or drop the remaining bytes of an older connection (drain)
      --drain SECONDS            the longest time for sending them; choose more for a slow device (5)

  holdfast guard git main release
       branches of the git repository in this directory change only under their lock; has no other options
       --lock NAME                                       (the name of the branch)

  --seal-keys URL | FILE         admit only tokens that are sealed with the keys of this server, or in this file,
                                 or that the witnesses of this policy file have signed
      --tenant NAME              the tenant whose tokens are accepted       (none)
      --skew SECONDS             the largest difference to the server's clock (0)
  --metrics HOST:PORT            serve /metrics with the numbers of admitted and refused operations
  --marks DIR                    stores the highest token of each resource  (./holdfast-marks)`;

const OPTIONS = {
  listen: { type: 'string' },
  resource: { type: 'string' },
  'seal-keys': { type: 'string' },
  tenant: { type: 'string' },
  skew: { type: 'string', default: '0' },
  metrics: { type: 'string' },
  marks: { type: 'string', default: './holdfast-marks' },
} as const;

const HTTP_OPTIONS = {
  ...OPTIONS,
  upstream: { type: 'string' },
  route: { type: 'string', multiple: true },
  'forward-token': { type: 'boolean' },
  'behind-proxy': { type: 'boolean' },
  work: { type: 'string', default: '300' },
  grace: { type: 'string', default: '10' },
} as const;

const DEVICE_OPTIONS = {
  ...OPTIONS,
  device: { type: 'string' },
  delimiter: { type: 'string' },
  'on-newer': { type: 'string' },
  drain: { type: 'string', default: '5' },
} as const;

const SIGNALS = ['SIGTERM', 'SIGINT'];

type Sealed = { readonly seal?: SealRule };
type Common = Sealed & GuardHooks;
type Values = ReturnType<typeof parseArgs<{ options: typeof OPTIONS }>>['values'];
type HttpValues = ReturnType<typeof parseArgs<{ options: typeof HTTP_OPTIONS }>>['values'];
type DeviceValues = ReturnType<typeof parseArgs<{ options: typeof DEVICE_OPTIONS }>>['values'];

export const command: Command = {
  about: 'refuse stale tokens in front of a service, a device or a branch',
  usage: USAGE,
  run: (args) => runVerb({ http, device, git }, args),
};

async function http(args: readonly string[]): Promise<number> {
  const { values } = parseArgs({ args: [...args], options: HTTP_OPTIONS });
  await guardUntilSignal(values, (marks, common) => httpGuard(values, marks, common));
  return 0;
}

async function device(args: readonly string[]): Promise<number> {
  const { values } = parseArgs({ args: [...args], options: DEVICE_OPTIONS });
  await guardUntilSignal(values, (marks, common) => deviceGuard(values, marks, common));
  return 0;
}

async function git(args: readonly string[]): Promise<number> {
  const { guardBranches } = await import('./git-guard.ts');
  return await guardBranches(args);
}

/** Errors: `unavailable` if it cannot listen, and the error with which `Running.lost` resolves. */
async function guardUntilSignal(
  values: Values,
  start: (marks: FileMarks, common: Common) => Running | Promise<Running>,
): Promise<void> {
  const metrics = holdfastMetrics();
  const common = { ...(await sealRule(values)), ...metrics.guard };
  const isNew = !existsSync(toPath(values.marks));
  const marks = FileMarks.open(values.marks);
  console.log(`marks in ${marks.directory}${isNew ? ', which is new: it has no marks yet' : ''}`);
  const { server, lost, close } = await start(marks, common);
  const page = values.metrics === undefined ? undefined : metricsServer(metrics);
  let failure: unknown;
  try {
    if (page) console.log(`metrics on ${await listenAt(page, values.metrics, 'metrics')}`);
    console.log(`guarding on ${await listenAt(server, values.listen)}`);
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
  await marks.close();
  if (failure) throw failure;
}

interface Running {
  readonly server: Server;
  /** Resolves when the guarded resource is gone for good. */
  readonly lost?: Promise<[HoldfastError]>;
  /** Resolves when no request is under way. */
  close(): Promise<unknown>;
}

/** With `--seal-keys`, all tokens must be sealed. If unsealed ones passed, the seals would protect nothing. */
async function sealRule(values: Values): Promise<Sealed> {
  checkOptionDependencies(values, { tenant: 'seal-keys' });
  const { 'seal-keys': place, tenant } = values;
  const skewMs = milliseconds('skew', values.skew);
  if (place === undefined) return {};
  const keys = await sealKeysFrom(place);
  return { seal: { keys, required: true, skewMs, ...(tenant === undefined ? {} : { tenant }) } };
}

function milliseconds(name: string, value: string): number {
  const ms = Number(value) * 1_000;
  if (ms >= 0 && value.trim() !== '') return ms;
  const text = `--${name} takes a number of seconds, not ${value}`;
  throw invalidArgument(text);
}

function httpGuard(values: HttpValues, marks: FileMarks, common: Common): Running {
  const { upstream } = values;
  if (upstream === undefined || !URL.canParse(upstream)) {
    throw invalidArgument('--upstream takes the URL of the service to guard');
  }
  const graceMs = milliseconds('grace', values.grace);
  const guard = new HttpGuard(marks, common);
  const server = createGuardProxy(guard, {
    upstream,
    ...(values.resource === undefined ? {} : { resource: values.resource }),
    routes: (values.route ?? []).map(parseRoute),
    forwardToken: values['forward-token'] === true,
    behindProxy: values['behind-proxy'] === true,
    workMsMax: milliseconds('work', values.work),
  });
  const close = async (): Promise<void> => {
    const closed = new Promise((resolve) => server.close(resolve));
    // An event stream does not end by itself.
    const cancel = systemClock.wakeAt(systemClock.now() + graceMs, () =>
      server.closeAllConnections(),
    );
    await closed;
    cancel();
    await guard.drain();
  };
  return { server, close };
}

/** `PUT,POST /seats/* seats single-use` */
function parseRoute(text: string): HttpRoute {
  const [methods = '', path = '', resource = '', ...rest] = text.trim().split(/\s+/);
  const rule = rest.join(' ');
  if (!path.startsWith('/') || resource === '' || (rule !== '' && rule !== 'single-use')) {
    throw invalidArgument(`--route takes 'METHODS /path/* NAME [single-use]', not ${text}`);
  }
  if (/[*${}]/.test(resource)) {
    const text = `--route takes one fixed lock, not ${resource}: for a lock per path, use createGuardProxy in a program`;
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
  values: DeviceValues,
  marks: FileMarks,
  common: Common,
): Promise<Running> {
  if (values.device === undefined) {
    throw invalidArgument('--device takes a path, tcp:HOST:PORT or unix:PATH');
  }
  const onNewer = values['on-newer'] ?? 'drain';
  if (onNewer !== 'drain' && onNewer !== 'abort') {
    throw invalidArgument(`--on-newer is drain or abort, not ${onNewer}`);
  }
  const delimiter = values.delimiter === undefined ? undefined : Number(values.delimiter);
  if (
    delimiter !== undefined &&
    !(/^(\d+|0x[\da-f]+)$/i.test(values.delimiter!) && delimiter < 256)
  ) {
    throw invalidArgument(`--delimiter is a byte from 0 to 255, not ${values.delimiter}`);
  }
  const drainMs = milliseconds('drain', values.drain);
  const { resource = 'device' } = values;
  // Checked before the device is opened, because an open device keeps the process running.
  if (resource === '') throw invalidArgument('--resource takes a name');
  const { stream: device, close } = await openDevice(values.device, {
    directory: marks.directory,
    delimiter,
  });
  const guard = new StreamGuard(device, marks, {
    ...common,
    resource,
    onNewer,
    drainMs,
    ...(delimiter === undefined ? {} : { delimiter }),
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
