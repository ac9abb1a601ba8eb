/** `holdfast serve`: serves the etcd v3 protocol on one port, with any engine. */
import { parseArgs } from 'node:util';
import { waitAtMost } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import type { Engine } from '../../engine/contract.ts';
import { pathOf } from '../../engine/directory-url.ts';
import { ownerOf, ownerText } from '../../engine/file/owner.ts';
import { isServer, storeInUse } from '../../engine/file/take-directory.ts';
import { invalidArgument } from '../../model/errors.ts';
import { MultiProcessEngine } from '../../multi-process/multi-process-engine.ts';
import { openEngine } from '../../open-engine.ts';
import { type RunningServer, type ServeOptions, serve } from '../../server/serve.ts';
import { hostAndPort } from '../address.ts';
import { type Command, isDirectory, wholeNumber } from '../command.ts';
import { LEVELS, type Logger, logger, type Threshold } from '../log/log.ts';
import { waitForStopSignal } from '../signals.ts';
import { followCertificates, tlsFrom } from './certificates.ts';
import { tracerOfProcess } from './tracing.ts';
import { welcome } from './welcome.ts';

const USAGE = `holdfast serve: etcd v3 gRPC, its JSON gateway, health, metrics and the console on one port

  holdfast serve                                    on 127.0.0.1:2379, data in ./holdfast-data
  holdfast serve --engine etcd://a:2379,b:2379      as a gateway to a cluster
  holdfast serve --listen 0.0.0.0:2379 --cert server.pem --key server.key

  --engine URL           DIR, memory:, etcd://…, postgres://…         (./holdfast-data)
  --listen HOST:PORT     or unix:PATH                                 (127.0.0.1:2379)
  --advertise URLS       the URLs that member lists show to clients, as http://HOST:PORT
  --name NAME            the name of this member                      (default)
  --drain-delay SECONDS  after SIGTERM: report "not ready", but serve (0)
  --grace SECONDS        then wait for running calls                  (2)

TLS and access
  --cert FILE --key FILE TLS; read again when the files change
  --ciphers LIST         ciphers of TLS 1.2 and older, in OpenSSL's names
  --client-ca FILE       require client certificates that are signed by this CA
  --client-crl FILE      refuse client certificates that are revoked in this list
  --certificate-users    use the common name of a client certificate as the user
  --password-length N    the shortest password for new users          (1)
  --insecure             allow a public address without TLS and access control

Limits
  --max-connections N    fewer if file descriptors are short          (10000)
  --max-connections-per-address N                                     (5000)
  --client-memory BYTES  for the incomplete requests, unread answers and watches
                         of all clients                               (256 MiB)
  --request-bytes N      keys and values in one request               (1.5 MiB)
  --transaction-operations N                                          (128)
  --tenant-keys N  --tenant-bytes N  --tenant-leases N  --tenant-watches N
  --tenant-requests N    per second, for each tenant

Store
  --quota-bytes N        memory for the store; 0: no limit            (half of it, at most 2 GiB)
  --retain-revisions N   length of the history; 0: no limit           (100000)
  --retain-bytes N       memory for the history; 0: no limit          (1/8 of the quota, 16 to 64 MiB)
  --progress-seconds N   interval of progress messages for idle watches (600)

Operation
  --metrics-listen HOST:PORT  health and metrics without TLS, on a separate port
  --log-level LEVEL      trace, debug, info, warn, error, fatal or silent (info)
  --busy-poll MICROSECONDS    poll for the next request instead of sleeping; 0: never (300)

Each option can also be an environment variable: --client-ca is HOLDFAST_CLIENT_CA.`;

const OPTIONS = {
  engine: { type: 'string' },
  listen: { type: 'string' },
  advertise: { type: 'string' },
  name: { type: 'string' },
  cert: { type: 'string' },
  key: { type: 'string' },
  ciphers: { type: 'string' },
  'client-ca': { type: 'string' },
  'client-crl': { type: 'string' },
  'metrics-listen': { type: 'string' },
  'max-connections': { type: 'string' },
  'max-connections-per-address': { type: 'string' },
  'client-memory': { type: 'string' },
  'certificate-users': { type: 'boolean' },
  'quota-bytes': { type: 'string' },
  'retain-revisions': { type: 'string' },
  'retain-bytes': { type: 'string' },
  'request-bytes': { type: 'string' },
  'transaction-operations': { type: 'string' },
  'progress-seconds': { type: 'string' },
  'tenant-keys': { type: 'string' },
  'tenant-bytes': { type: 'string' },
  'tenant-leases': { type: 'string' },
  'tenant-watches': { type: 'string' },
  'tenant-requests': { type: 'string' },
  'password-length': { type: 'string' },
  'busy-poll': { type: 'string' },
  'log-level': { type: 'string' },
  'drain-delay': { type: 'string' },
  grace: { type: 'string' },
  insecure: { type: 'boolean' },
} as const;

type Values = ReturnType<typeof parseArgs<{ options: typeof OPTIONS }>>['values'];

/** Covers the sync of a good disk, and a round trip to a client on the same machine. */
const BUSY_POLL_MICROSECONDS = 300;
/**
 * Well below half of the default TTL, because no lease is renewed during the grace period. A single paused client makes
 * the server wait for all of it.
 */
const GRACE_SECONDS = 2;
/** How long the server goes on while its store writes a last checkpoint. */
const PREPARE_CLOSE_MS = 5_000;
/** How long the process waits at its end for the reader of the log. */
const FLUSH_MS = 1_000;
/** `file:`, a plain path, or `memory:`. */
const EMBEDDED = /^(?!(etcds?|etcd\+unix|postgres(ql)?):)/;
const NOT_ETCD = /^(?!etcd)/;

export const command: Command = {
  about: 'serve the etcd v3 protocol with an engine',
  usage: USAGE,
  async run(args) {
    const { values } = parseArgs({ args: [...args], options: OPTIONS, strict: true });
    const settings: Values = { ...fromEnvironment(), ...values };
    const lines = logger();
    lines.threshold = thresholdFrom(settings);
    const { log } = lines;
    const url = settings.engine ?? 'file:./holdfast-data';
    const tracer = await tracerOfProcess(log);
    const graceMs = (count(settings, 'grace', 0) ?? GRACE_SECONDS) * 1_000;
    const delayMs = (count(settings, 'drain-delay', 0) ?? 0) * 1_000;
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
  },
};

function serverOptions(settings: Values): Omit<ServeOptions, 'engine'> {
  const probes = settings['metrics-listen'];
  return {
    listen: listenOn(settings.listen),
    advertise: settings.advertise?.split(','),
    name: settings.name,
    tls: tlsFrom(settings),
    probes: probes === undefined ? undefined : hostAndPort('metrics-listen', probes),
    maxConnections: count(settings, 'max-connections'),
    maxConnectionsPerAddress: count(settings, 'max-connections-per-address'),
    clientMemoryBytesMax: count(settings, 'client-memory'),
    certificateUsers: settings['certificate-users'],
    tenantLimits: {
      keys: count(settings, 'tenant-keys', 0),
      bytes: count(settings, 'tenant-bytes', 0),
      leases: count(settings, 'tenant-leases', 0),
      watches: count(settings, 'tenant-watches', 0),
      requestsPerSecond: count(settings, 'tenant-requests', 0),
    },
    passwordLengthMin: count(settings, 'password-length'),
    busyPollMs: (count(settings, 'busy-poll', 0) ?? BUSY_POLL_MICROSECONDS) / 1_000,
    insecure: settings.insecure,
  };
}

function thresholdFrom({ 'log-level': word = 'info' }: Values): Threshold {
  if (Object.hasOwn(LEVELS, word)) return word as Threshold;
  throw invalidArgument(`a log level is one of ${Object.keys(LEVELS).join(', ')}, not ${word}`);
}

function fromEnvironment(): Values {
  const values: Record<string, string | boolean> = {};
  for (const [name, { type }] of Object.entries(OPTIONS)) {
    const value = process.env[`HOLDFAST_${name.toUpperCase().replaceAll('-', '_')}`];
    if (value === undefined || value === '') continue;
    values[name] = type === 'boolean' ? isOn(name, value) : value;
  }
  return values;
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
  readonly least: number;
  readonly most?: number;
  readonly unit?: number;
}

/** The options of engines: their names here and in the engine, and the engines that have them. */
const STORE_OPTIONS: readonly StoreOption[] = [
  { name: 'quota-bytes', option: 'quotaBytes', engines: EMBEDDED, least: 0 },
  { name: 'retain-bytes', option: 'retainBytes', engines: EMBEDDED, least: 0 },
  { name: 'retain-revisions', option: 'retainRevisions', engines: NOT_ETCD, least: 0 },
  { name: 'request-bytes', option: 'requestBytesMax', least: 1, most: 16 * 2 ** 20 },
  { name: 'transaction-operations', option: 'operationsMax', least: 2 },
  {
    name: 'progress-seconds',
    option: 'progressIntervalMs',
    engines: NOT_ETCD,
    least: 1,
    unit: 1_000,
  },
];

/**
 * When a server stops, a program that uses the same directory becomes the owner. The next server then starts as a guest
 * of that program. Errors: `store-in-use` when the owner is another server, to which this one would only forward
 * requests.
 */
async function checkOwner(url: string, engine: Engine, log: Logger['log']): Promise<void> {
  if (!(engine instanceof MultiProcessEngine) || (await engine.role()) === 'owner') return;
  const path = pathOf(url);
  const owner = ownerOf(path);
  if (!owner) return;
  if (isServer(owner)) throw storeInUse(path, owner);
  const text = `${ownerText(owner)} owns the store; this server takes over when it ends`;
  log('warn', text, { path });
}

function storeOptions(url: string, settings: Values): Record<string, number> {
  const options: Record<string, number> = {};
  for (const { name, option, engines, unit = 1, least, most } of STORE_OPTIONS) {
    const value = count(settings, name, least, most);
    if (value === undefined) continue;
    if (engines?.test(url) === false) {
      throw invalidArgument(
        `--${name} cannot be set here: set it at the store that --engine names`,
      );
    }
    options[option] = value * unit;
  }
  return options;
}

/** Parses a setting that is a whole number, if it is given. */
function count(settings: Values, name: keyof Values, least = 1, most?: number): number | undefined {
  const text = settings[name];
  return text === undefined ? undefined : wholeNumber(`--${name}`, String(text), least, most);
}
