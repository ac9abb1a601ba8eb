/** `holdfast serve`: serves the etcd v3 protocol on one port, with any engine. */

import { waitAtMost } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { MultiProcessEngine } from '../../engine/directory/multi-process-engine.ts';
import { openEngine } from '../../engine/open.ts';
import type { Kv } from '../../kv/contract.ts';
import { parseDuration } from '../../model/duration.ts';
import { invalidArgument } from '../../model/errors.ts';
import { type RunningServer, type ServeOptions, serve } from '../../server/serve.ts';
import { pathOf } from '../../storage/directory-url.ts';
import { ownerOf, ownerText } from '../../storage/file/owner.ts';
import { isServer, storeInUse } from '../../storage/file/take-directory.ts';
import { hostAndPort } from '../address.ts';
import { Command } from '../command.ts';
import { LEVELS, type Logger, logger, type Threshold } from '../log/log.ts';
import { duration, flagOf, oneOf, wholeNumber } from '../options.ts';
import { waitForStopSignal } from '../signals.ts';
import { isDirectory } from '../stores.ts';
import { followCertificates, tlsFrom } from './certificates.ts';
import { tracerOfProcess } from './tracing.ts';
import { welcome } from './welcome.ts';

const THRESHOLDS = Object.keys(LEVELS) as Threshold[];
/**
 * Well below half of the default TTL, because no lease is renewed during the grace period. A single paused client makes
 * the server wait for all of it.
 */
const GRACE = '2s';
/** How long the server goes on while its store writes a last checkpoint. */
const PREPARE_CLOSE_MS = 5_000;
/** How long the process waits at its end for the reader of the log. */
const FLUSH_MS = 1_000;
/** `file:`, a plain path, or `memory:`. */
const EMBEDDED = /^(?!(etcds?|etcd\+unix|postgres(ql)?):)/;
const NOT_ETCD = /^(?!etcd)/;

export const command = new Command('serve')
  .description(`serve the etcd v3 protocol with an engine

  holdfast serve                                    on 127.0.0.1:2379, data in ./holdfast-data
  holdfast serve --engine etcd://a:2379,b:2379      as a gateway to a cluster
  holdfast serve --listen 0.0.0.0:2379 --cert server.pem --key server.key

Each option can also be an environment variable: --client-ca is HOLDFAST_CLIENT_CA.`)
  .option('--engine <url>', 'a directory, memory:, etcd://… or postgres://…', './holdfast-data')
  .option('--listen <host:port>', 'or unix:PATH (default: 127.0.0.1:2379)')
  .option('--advertise <urls>', 'the URLs that member lists show to clients, as http://HOST:PORT')
  .option('--name <name>', 'the name of this member (default: "default")')
  .option(
    '--drain-delay <duration>',
    'after SIGTERM: report "not ready", but serve',
    duration,
    '0s',
  )
  .option('--grace <duration>', 'then wait for running calls', duration, GRACE)
  .optionsGroup('TLS and access:')
  .option('--cert <file>', 'use TLS; the files are read again when they change')
  .option('--key <file>', 'the key of the certificate')
  .option('--ciphers <list>', "ciphers of TLS 1.2 and older, in OpenSSL's names")
  .option('--client-ca <file>', 'require client certificates that are signed by this CA')
  .option('--client-crl <file>', 'refuse client certificates that are revoked in this list')
  .option('--certificate-users', 'use the common name of a client certificate as the user')
  .option(
    '--password-length <n>',
    'the shortest password for new users (default: 1)',
    wholeNumber(1),
  )
  .option('--insecure', 'allow a public address without TLS and access control')
  .optionsGroup('Limits:')
  .option(
    '--max-connections <n>',
    'fewer if file descriptors are short (default: 10000)',
    wholeNumber(1),
  )
  .option('--max-connections-per-address <n>', '(default: 5000)', wholeNumber(1))
  .option(
    '--client-memory <bytes>',
    'for the incomplete requests, unread answers and watches of all clients (default: 256 MiB)',
    wholeNumber(1),
  )
  .option(
    '--request-bytes <n>',
    'keys and values in one request (default: 1.5 MiB)',
    wholeNumber(1, 16 * 2 ** 20),
  )
  .option('--transaction-operations <n>', '(default: 128)', wholeNumber(2))
  .option('--tenant-keys <n>', 'for each tenant', wholeNumber())
  .option('--tenant-bytes <n>', 'for each tenant', wholeNumber())
  .option(
    '--tenant-history <n>',
    'bytes that each tenant may add to the history of an etcd (default: 64 MiB)',
    wholeNumber(),
  )
  .option('--tenant-leases <n>', 'for each tenant', wholeNumber())
  .option('--tenant-watches <n>', 'for each tenant', wholeNumber())
  .option('--tenant-requests <n>', 'per second, for each tenant', wholeNumber())
  .optionsGroup('Store:')
  .option(
    '--quota-bytes <n>',
    'memory for the store; 0: no limit (default: half of it, at most 2 GiB)',
    wholeNumber(),
  )
  .option(
    '--retain-revisions <n>',
    'length of the history; 0: no limit (default: 100000)',
    wholeNumber(),
  )
  .option(
    '--retain-bytes <n>',
    'memory for the history; 0: no limit (default: 1/8 of the quota, 16 to 64 MiB)',
    wholeNumber(),
  )
  .option(
    '--progress-interval <duration>',
    'between messages to idle watches (default: 10m)',
    duration,
  )
  .optionsGroup('Operation:')
  .option('--metrics-listen <host:port>', 'health and metrics without TLS, on a separate port')
  .option('--log-level <level>', THRESHOLDS.join(', '), oneOf(THRESHOLDS), 'info');
command.hook('preAction', readEnvironment).handle(serveUntilSignal);

type Values = typeof command.values;

async function serveUntilSignal(settings: Values): Promise<number> {
  const lines = logger();
  lines.threshold = settings.logLevel;
  const { log } = lines;
  const url = settings.engine;
  const tracer = await tracerOfProcess(log);
  const graceMs = parseDuration(settings.grace, '--grace');
  const delayMs = parseDuration(settings.drainDelay, '--drain-delay');
  const options = serverOptions(settings);
  const stored = storeOptions(url, settings);
  const engine = isDirectory(url)
    ? await MultiProcessEngine.open(pathOf(url), { ...stored, role: 'server' })
    : await openEngine(url, {
        ...stored,
        ...(url.startsWith('etcd') && { isForServer: true }),
        ...(tracer && { tracer }),
      });
  let server: RunningServer;
  try {
    await checkOwner(url, engine, log);
    server = await serve({ ...options, engine, tracer, log });
  } catch (error) {
    await engine.close();
    throw error;
  }
  const stopFollowing = followCertificates(settings, options.tls, systemClock, {
    onChange: (tls) => server.reload(tls),
    onError: (reason) => log('error', 'certificates not reloaded', { reason }),
    onExpiry: (warning) => log('warn', warning),
  });
  if (process.stderr.isTTY && server.url.startsWith('http')) {
    console.error(welcome(server.url, server.backend.authorizer.isAccessControlOff));
  }
  await waitForStopSignal();
  if (graceMs > 0) await waitAtMost(systemClock, PREPARE_CLOSE_MS, engine.prepareClose?.());
  await server.drain(graceMs, delayMs);
  stopFollowing();
  await engine.close();
  log('info', 'stopped');
  // If the reader of the log is paused, a normal exit would wait for it.
  if (!(await lines.flushed(FLUSH_MS))) process.exit(0);
  return 0;
}

function serverOptions(settings: Values): Omit<ServeOptions, 'engine'> {
  const probes = settings.metricsListen;
  return {
    listen: listenOn(settings.listen),
    advertise: settings.advertise?.split(','),
    name: settings.name,
    tls: tlsFrom(settings),
    probes: probes === undefined ? undefined : hostAndPort('metrics-listen', probes),
    maxConnections: settings.maxConnections,
    maxConnectionsPerAddress: settings.maxConnectionsPerAddress,
    clientMemoryBytesMax: settings.clientMemory,
    certificateUsers: settings.certificateUsers,
    tenantLimits: {
      keys: settings.tenantKeys,
      bytes: settings.tenantBytes,
      historyBytes: settings.tenantHistory,
      leases: settings.tenantLeases,
      watches: settings.tenantWatches,
      requestsPerSecond: settings.tenantRequests,
    },
    passwordLengthMin: settings.passwordLength,
    insecure: settings.insecure,
  };
}

/** Commander's own `env` would take `HOLDFAST_INSECURE=false` for true, and an empty variable for a value. */
function readEnvironment(): void {
  for (const option of command.options) {
    const name = option.name();
    const text = process.env[`HOLDFAST_${name.toUpperCase().replaceAll('-', '_')}`];
    if (!text || command.getOptionValueSource(option.attributeName()) === 'cli') continue;
    if (option.required) command.parseOptions([`--${name}`, text]);
    else command.setOptionValue(option.attributeName(), isOn(name, text));
  }
}

function isOn(name: string, value: string): boolean {
  if (/^(true|yes|on|1)$/i.test(value)) return true;
  if (/^(false|no|off|0)$/i.test(value)) return false;
  throw invalidArgument(`the setting for --${name} is true or false, not ${value}`);
}

export function listenOn(value: string | undefined): NonNullable<ServeOptions['listen']> {
  if (value?.startsWith('unix:')) return { path: value.slice('unix:'.length) };
  return value === undefined ? {} : hostAndPort('listen', value);
}

interface StoreOption {
  readonly name: keyof Values;
  readonly option: string;
  readonly engines?: RegExp;
}

/** The options of engines: their names here and in the engine, and the engines that have them. */
const STORE_OPTIONS: readonly StoreOption[] = [
  { name: 'quotaBytes', option: 'quotaBytes', engines: EMBEDDED },
  { name: 'retainBytes', option: 'retainBytes', engines: EMBEDDED },
  { name: 'retainRevisions', option: 'retainRevisions', engines: NOT_ETCD },
  { name: 'requestBytes', option: 'requestBytesMax' },
  { name: 'transactionOperations', option: 'operationsMax' },
  { name: 'progressInterval', option: 'progressInterval', engines: NOT_ETCD },
];

/**
 * When a server stops, a program that uses the same directory becomes the owner. The next server then starts as a guest
 * of that program. Errors: `store-in-use` when the owner is another server, to which this one would only forward
 * requests.
 */
async function checkOwner(url: string, engine: Kv, log: Logger['log']): Promise<void> {
  if (!(engine instanceof MultiProcessEngine) || (await engine.role()) === 'owner') return;
  const path = pathOf(url);
  const owner = ownerOf(path);
  if (!owner) return;
  if (isServer(owner)) throw storeInUse(path, owner);
  const text = `${ownerText(owner)} owns the store; this server takes over when it ends`;
  log('warn', text, { path });
}

function storeOptions(url: string, settings: Values): Record<string, unknown> {
  const options: Record<string, unknown> = {};
  for (const { name, option, engines } of STORE_OPTIONS) {
    const value = settings[name];
    if (value === undefined) continue;
    if (engines?.test(url) === false) {
      throw invalidArgument(
        `${flagOf(name)} cannot be set here: set it at the store that --engine names`,
      );
    }
    options[option] = value;
  }
  return options;
}
