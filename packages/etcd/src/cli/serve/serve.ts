/** `holdfast server run`: serves the etcd v3 protocol on one port, on its own store or in front of etcd. */

import { invalidArgument, parseDuration, systemClock } from 'holdfast/backend';
import {
  Command,
  databaseOf,
  duration,
  flagOf,
  hostAndPort,
  oneOf,
  printMessage,
  tlsFrom,
  waitAtMost,
  waitForStopSignal,
  wholeNumber,
} from 'holdfast/internal';
import { openKv } from '../../kv/open.ts';
import { type RunningServer, type ServeOptions, serve } from '../../server/serve.ts';
import { LEVELS, logger, type Threshold } from '../log/log.ts';
import { followCertificates } from './certificates.ts';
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
/** The same minimum as in etcd. Each notification goes to every idle watch, so a tiny interval would keep the server busy. */
const PROGRESS_INTERVAL_MS_MIN = 100;

export const command = new Command('run')
  .description(`serve the etcd v3 protocol

  holdfast server run                                    on 127.0.0.1:2379, data in ./holdfast-data
  holdfast server run --store etcd://a:2379,b:2379       as a gateway to a cluster
  holdfast server run --listen 0.0.0.0:2379 --cert server.pem --key server.key

Each option can also be an environment variable: --client-ca is HOLDFAST_CLIENT_CA.`)
  .option('--store <url>', 'a directory, memory: or etcd://…', './holdfast-data')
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
    '--tenant-revision-bytes <n>',
    'bytes that each tenant may add to the past revisions of an etcd (default: 64 MiB)',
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
    'how many past revisions to keep; 0: no limit (default: 100000)',
    wholeNumber(),
  )
  .option(
    '--retain-bytes <n>',
    'memory for past revisions; 0: no limit (default: 1/8 of the quota, 16 to 64 MiB)',
    wholeNumber(),
  )
  .option(
    '--progress-interval <duration>',
    'how often to notify idle watches that ask for progress (default: 10m)',
    progressInterval,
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
  const url = settings.store;
  refuseDatabase(url);
  const tracer = await tracerOfProcess(log);
  const graceMs = parseDuration(settings.grace, '--grace');
  const delayMs = parseDuration(settings.drainDelay, '--drain-delay');
  const options = serverOptions(settings);
  const stored = storeOptions(url, settings);
  const kv = await openKv(url, {
    ...stored,
    ...(isEtcd(url) && { isForServer: true }),
    ...(tracer && { tracer }),
  });
  let server: RunningServer;
  try {
    server = await serve({ ...options, kv, tracer, log });
  } catch (error) {
    await kv.close();
    throw error;
  }
  const stopFollowing = followCertificates(settings, options.tls, systemClock, {
    onChange: (tls) => server.reload(tls),
    onError: (reason) => log('error', 'certificates not reloaded', { reason }),
    onExpiry: (warning) => log('warn', warning),
  });
  if (process.stderr.isTTY && server.url.startsWith('http')) {
    printMessage(welcome(server.url, server.backend.authorizer.isAccessControlOff));
  }
  await waitForStopSignal();
  if (graceMs > 0) await waitAtMost(systemClock, PREPARE_CLOSE_MS, kv.prepareClose?.());
  await server.drain(graceMs, delayMs);
  stopFollowing();
  await kv.close();
  log('info', 'stopped');
  // If the reader of the log is paused, a normal exit would wait for it.
  if (!(await lines.flushed(FLUSH_MS))) process.exit(0);
  return 0;
}

function serverOptions(settings: Values): Omit<ServeOptions, 'kv'> {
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
      revisionBytes: settings.tenantRevisionBytes,
      leases: settings.tenantLeases,
      watches: settings.tenantWatches,
      requestsPerSecond: settings.tenantRequests,
    },
    passwordLengthMin: settings.passwordLength,
    insecure: settings.insecure,
  };
}

function progressInterval(text: string): string {
  if (parseDuration(duration(text), '--progress-interval') >= PROGRESS_INTERVAL_MS_MIN) return text;
  throw invalidArgument(
    `--progress-interval must be at least ${PROGRESS_INTERVAL_MS_MIN}ms, but got ${text}. Try 5s, or leave it out for the default of 10m.`,
  );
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

function listenOn(value: string | undefined): NonNullable<ServeOptions['listen']> {
  if (value?.startsWith('unix:')) return { path: value.slice('unix:'.length) };
  return value === undefined ? {} : hostAndPort('listen', value);
}

interface StoreOption {
  readonly name: keyof Values;
  readonly option: string;
  readonly needsOwnStore?: boolean;
}

/** The options of the store, with their names here and there. */
const STORE_OPTIONS: readonly StoreOption[] = [
  { name: 'quotaBytes', option: 'quotaBytes', needsOwnStore: true },
  { name: 'retainBytes', option: 'retainBytes', needsOwnStore: true },
  { name: 'retainRevisions', option: 'retainRevisions', needsOwnStore: true },
  { name: 'requestBytes', option: 'requestBytesMax' },
  { name: 'transactionOperations', option: 'operationsMax' },
  { name: 'progressInterval', option: 'progressInterval', needsOwnStore: true },
];

function isEtcd(url: string): boolean {
  return /^etcd(s|\+unix)?:/i.test(url);
}

function refuseDatabase(url: string): void {
  const database = databaseOf(url);
  if (!database) return;
  throw invalidArgument(
    `${database} needs no server: pass its URL to connect() or as --url, and see its locks with holdfast console URL. For clients of etcd, give --store a directory or etcd://…`,
  );
}

function storeOptions(url: string, settings: Values): Record<string, unknown> {
  const options: Record<string, unknown> = {};
  for (const { name, option, needsOwnStore } of STORE_OPTIONS) {
    const value = settings[name];
    if (value === undefined) continue;
    if (needsOwnStore && isEtcd(url)) {
      throw invalidArgument(
        `${flagOf(name)} cannot be set here: set it at the store that --store names`,
      );
    }
    options[option] = value;
  }
  return options;
}
