/**
 * `holdfast server run`: serves the etcd v3 protocol on one port, either from its own store or as a
 * gateway to etcd.
 */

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
  .description(`Run an etcd-compatible server

  holdfast server run                                    # Listen on 127.0.0.1:2379 and use ./holdfast-data
  holdfast server run --store etcd://a:2379,b:2379       # Act as a gateway to an etcd cluster
  holdfast server run --listen 0.0.0.0:2379 --cert server.pem --key server.key

The server speaks the etcd v3 protocol. You can also set any option with an environment variable, such as HOLDFAST_CLIENT_CA
for --client-ca.`)
  .option(
    '--store <url>',
    'Keep data in a directory, in memory (memory:), or in etcd (etcd://…)',
    './holdfast-data',
  )
  .option(
    '--listen <host:port>',
    'Listen on this address, or on unix:PATH (default: 127.0.0.1:2379)',
  )
  .option(
    '--advertise <urls>',
    'Show clients these comma-separated URLs (http://HOST:PORT) in the member list',
  )
  .option('--name <name>', 'Set this server\'s name in the member list (default: "default")')
  .option(
    '--drain-delay <duration>',
    'After SIGTERM, keep serving for this long while reporting "not ready"',
    duration,
    '0s',
  )
  .option(
    '--grace <duration>',
    'After the drain delay, wait up to this long for calls in progress',
    duration,
    GRACE,
  )
  .optionsGroup('TLS and access:')
  .option(
    '--cert <file>',
    'Use TLS with this certificate, and reload the TLS files when they change',
  )
  .option('--key <file>', "Read the certificate's private key from this file")
  .option('--ciphers <list>', 'Allow these ciphers (OpenSSL names) for TLS 1.2 and older')
  .option('--client-ca <file>', 'Require client certificates signed by this CA')
  .option('--client-crl <file>', 'Reject client certificates on this revocation list')
  .option('--certificate-users', "Use a client certificate's common name as the user name")
  .option(
    '--password-length <n>',
    'Set the minimum length for new passwords (default: 1)',
    wholeNumber(1),
  )
  .option('--insecure', 'Allow listening on a public address without TLS and access control')
  .optionsGroup('Limits:')
  .option(
    '--max-connections <n>',
    'Limit open connections (default: 10000, and lowered to fit the file descriptor limit)',
    wholeNumber(1),
  )
  .option(
    '--max-connections-per-address <n>',
    'Limit open connections from one address (default: 5000)',
    wholeNumber(1),
  )
  .option(
    '--client-memory <bytes>',
    "Limit the total memory for clients' incomplete requests, unread responses, and watches (default: 256 MiB)",
    wholeNumber(1),
  )
  .option(
    '--request-bytes <n>',
    'Limit the size of the keys and values in one request (default: 1.5 MiB)',
    wholeNumber(1, 16 * 2 ** 20),
  )
  .option(
    '--transaction-operations <n>',
    'Limit the operations in one transaction (default: 128)',
    wholeNumber(2),
  )
  .option('--tenant-keys <n>', 'Limit the number of keys per tenant', wholeNumber())
  .option('--tenant-bytes <n>', 'Limit the bytes stored per tenant', wholeNumber())
  .option(
    '--tenant-revision-bytes <n>',
    "Limit the bytes that each tenant can add to etcd's revision history (default: 64 MiB)",
    wholeNumber(),
  )
  .option('--tenant-leases <n>', 'Limit the number of leases per tenant', wholeNumber())
  .option('--tenant-watches <n>', 'Limit the number of watches per tenant', wholeNumber())
  .option('--tenant-requests <n>', "Limit each tenant's requests per second", wholeNumber())
  .optionsGroup('Store:')
  .option(
    '--quota-bytes <n>',
    "Limit the store's memory, or pass 0 for the 16 GiB maximum (default for a directory: half of the machine's memory, up to 2 GiB)",
    wholeNumber(),
  )
  .option(
    '--retain-revisions <n>',
    'Keep this many past revisions, or pass 0 for no limit (default: 100000)',
    wholeNumber(),
  )
  .option(
    '--retain-bytes <n>',
    'Limit the memory for past revisions, or pass 0 for no limit (default: 1/8 of the quota, between 16 and 64 MiB)',
    wholeNumber(),
  )
  .option(
    '--progress-interval <duration>',
    'Set how often idle watches get the progress notifications they asked for (default: 10m)',
    progressInterval,
  )
  .optionsGroup('Monitoring:')
  .option(
    '--metrics-listen <host:port>',
    'Serve health checks and metrics on a separate port, without TLS',
  )
  .option(
    '--log-level <level>',
    `Set the log level: ${THRESHOLDS.join(', ')}`,
    oneOf(THRESHOLDS),
    'info',
  );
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
  throw invalidArgument(
    `The environment variable for --${name} must be true or false, but got ${value}.`,
  );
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
    `${database} doesn't need a Holdfast server. Pass its URL directly to connect() or --url, and view its locks with "holdfast console URL". To serve etcd clients, set --store to a directory or an etcd:// URL.`,
  );
}

function storeOptions(url: string, settings: Values): Record<string, unknown> {
  const options: Record<string, unknown> = {};
  for (const { name, option, needsOwnStore } of STORE_OPTIONS) {
    const value = settings[name];
    if (value === undefined) continue;
    if (needsOwnStore && isEtcd(url)) {
      throw invalidArgument(
        `${flagOf(name)} can't be used when --store points to etcd. Configure this setting in etcd instead.`,
      );
    }
    options[option] = value;
  }
  return options;
}
