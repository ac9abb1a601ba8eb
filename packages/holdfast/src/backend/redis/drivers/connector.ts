/**
 * Finds the primary and connects to it. The drivers' own routing is not used: it repeats commands on other servers, and
 * its sockets keep the process running. A client of the user is only a source of settings.
 */
import { abortable, linkAbort, onAbort } from '../../../base/abort.ts';
import { type Clock, waitAtMost } from '../../../base/clock.ts';
import { systemClock } from '../../../base/node/system.ts';
import { errorMessage, HoldfastError, invalidArgument } from '../../../model/errors.ts';
import type { Connector, Link, LinkRequest } from '../link.ts';
import type { Address, Endpoint, Topology } from './driver.ts';
import * as ioredis from './ioredis.ts';
import * as nodeRedis from './node-redis.ts';
import { readUrl } from './url.ts';

/** A client of `ioredis` or `redis`: of one server, of Sentinel or of a cluster. It need not be connected. */
export interface RedisTarget {
  duplicate(): unknown;
}

/** The time for one seed, if there is another one to ask. */
const SEED_MS_MAX = 2_000;
/** A link sends for this long after it has asked a Sentinel for the primary. */
const CONFIRMED_MS = 2_000;
/** If no Sentinel answers in this time, the link goes on, so that an outage of the Sentinels ends no lock. */
const CONFIRM_WAIT_MS = 1_000;
/** The time for one Sentinel in a confirmation. The third one is still asked within `CONFIRM_WAIT_MS`. */
const CONFIRM_SEED_MS = 400;
const CONFIRM_MS_MAX = 10_000;
/** The time that is allowed for the news of a failover to reach all Sentinels. */
const ANNOUNCE_MS = 1_000;
const REDIRECTS_MAX = 4;

/** Opens no connection. Errors: `invalid-argument`; `unsupported` without a driver; `unavailable` if a client does not tell its database. */
export async function createConnector(
  target: string | RedisTarget,
  clock: Clock = systemClock,
): Promise<Connector> {
  const topology = await readTopology(target, clock);
  if (topology.seeds.length === 0)
    throw invalidArgument('connect: the Redis client has no address');
  return topology.primaryName
    ? throughSentinels(topology, topology.primaryName, clock)
    : throughNodes(topology, clock);
}

async function readTopology(target: string | RedisTarget, clock: Clock): Promise<Topology> {
  if (typeof target === 'string') return readUrl(target, await loadDriver());
  if ('isCluster' in target) return await ioredis.readTopology(target, clock);
  if ('destroy' in target && typeof target.duplicate === 'function')
    return await nodeRedis.readTopology(target, clock);
  throw invalidArgument(
    'connect: cannot read the settings of a pool, of a client of "redis" 4, or of a Sentinel client of "redis" 5: pass the URL instead, as redis://… or redis+sentinel://…',
  );
}

async function loadDriver(): ReturnType<typeof ioredis.load> {
  try {
    return await ioredis.load();
  } catch (first) {
    return await nodeRedis.load().catch((second) => {
      throw new HoldfastError(
        'unsupported',
        `${errorMessage(first)}; or else: ${errorMessage(second)}`,
      );
    });
  }
}

/** For one server or a cluster. The nodes of a cluster are remembered, because the seeds may fail. */
function throughNodes({ seeds, locate }: Topology, clock: Clock): Connector {
  let known = [...seeds];
  let mayBeCluster = true;
  const learn = async (link: Link): Promise<void> => {
    const slots = (await link.send(['CLUSTER', 'SLOTS'])) as [
      number,
      number,
      ...[string, number][],
    ][];
    const nodes = slots.flatMap(([, , ...owners]) => owners);
    const distinct = new Map(nodes.map(([host, port]) => [`${host}:${port}`, { host, port }]));
    const rotated = known.filter((endpoint) => seeds.includes(endpoint));
    known = [...rotated, ...[...distinct.values()].map(locate)];
  };
  const follow = (endpoint: Endpoint, request: LinkRequest, redirects = 0): Promise<Link> =>
    dial(endpoint, request, async (link) => {
      await link.send(['EXISTS', request.key]);
      if (!mayBeCluster) return;
      await learn(link).catch((error) => {
        mayBeCluster = !/^(ERR|NOPERM) /.test(errorMessage(error));
      });
    }).catch((error) => {
      const [, host = '', port] = /^MOVED \d+ (.*):(\d+)$/.exec(errorMessage(error)) ?? [];
      if (!port || redirects === REDIRECTS_MAX) throw error;
      return follow(locate({ host, port: Number(port) }), request, redirects + 1);
    });
  return (request) =>
    askInTurn(known, { clock, ...request }, (seed, signal) => follow(seed, { ...request, signal }));
}

function throughSentinels({ seeds, locate }: Topology, name: string, clock: Clock): Connector {
  const sentinels = [...seeds];
  const findPrimary = (signal: AbortSignal, seedMs = SEED_MS_MAX): Promise<Address> =>
    askInTurn(sentinels, { clock, signal, seedMs }, (seed, each) => askSentinel(seed, name, each));
  const connect: Connector = async (request) => {
    const askedAtMs = clock.now();
    const primary = await findPrimary(request.signal);
    const link = await dial(locate(primary), request, (fresh) =>
      fresh.send(['EXISTS', request.key]),
    );
    const confirm = async (): Promise<void> => {
      const ask = (signal: AbortSignal) => findPrimary(signal, CONFIRM_SEED_MS);
      const { host, port } = await within({ clock }, CONFIRM_MS_MAX, ask).catch(() => primary);
      if (host !== primary.host || port !== primary.port)
        link.fail(new Error(`Sentinel has made ${host}:${port} the primary`));
    };
    return keepConfirmed(link, confirm, { clock, askedAtMs });
  };
  return Object.assign(connect, { lagMs: CONFIRMED_MS + ANNOUNCE_MS });
}

/**
 * Holds back commands until `confirm` has run recently, because a deposed primary answers as before until a Sentinel
 * demotes it. A busy link confirms ahead of time, and so never waits.
 */
function keepConfirmed(
  link: Link,
  confirm: () => Promise<void>,
  { clock, askedAtMs }: { readonly clock: Clock; readonly askedAtMs: number },
): Link {
  let untilMs = askedAtMs + CONFIRMED_MS;
  let extending: Promise<void> | undefined;
  const extend = async (): Promise<void> => {
    const startMs = clock.now();
    await waitAtMost(clock, CONFIRM_WAIT_MS, confirm());
    untilMs = startMs + CONFIRMED_MS;
    extending = undefined;
  };
  const whenReady = (): Promise<void> | undefined => {
    const leftMs = untilMs - clock.now();
    if (leftMs <= CONFIRM_WAIT_MS) extending ??= extend();
    return leftMs > 0 ? undefined : extending!.then(whenReady);
  };
  return { ...link, whenReady };
}

async function askSentinel(seed: Endpoint, name: string, signal: AbortSignal): Promise<Address> {
  const link = await dial(seed, { signal, onEnd() {} });
  const asked = link.send(['SENTINEL', 'get-master-addr-by-name', name]);
  const reply = (await abortable(asked, signal).finally(link.close)) as [string, string] | null;
  if (!reply) throw invalidArgument(`Sentinel knows no primary named ${JSON.stringify(name)}`);
  return { host: reply[0], port: Number(reply[1]) };
}

interface Limit {
  readonly clock: Clock;
  readonly signal?: AbortSignal;
}

/** Moves a seed that fails to the end of `seeds`, so that the next attempt begins with another one. */
async function askInTurn<T>(
  seeds: Endpoint[],
  limit: Required<Limit> & { readonly seedMs?: number },
  ask: (seed: Endpoint, signal: AbortSignal) => Promise<T>,
): Promise<T> {
  for (const left = [...seeds]; ; ) {
    const seed = left.shift() as Endpoint;
    try {
      if (left.length === 0) return await ask(seed, limit.signal);
      return await within(limit, limit.seedMs ?? SEED_MS_MAX, (signal) => ask(seed, signal));
    } catch (error) {
      if (seeds[0] === seed) seeds.push(...seeds.splice(0, 1));
      if (left.length === 0 || limit.signal.aborted) throw error;
    }
  }
}

function within<T>(
  limit: Limit,
  ms: number,
  callback: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const { controller, signal, unlink } = linkAbort(limit.signal);
  const cancel = limit.clock.wakeAt(limit.clock.now() + ms, () => controller.abort(), true);
  return callback(signal).finally(cancel).finally(unlink);
}

/** `onEnd` is called at most once: only for a link that was returned, and not after `close`. */
async function dial(
  endpoint: Endpoint,
  { signal, onEnd }: Omit<LinkRequest, 'key'>,
  check?: (link: Link) => Promise<unknown>,
): Promise<Link & { fail(error: unknown): void }> {
  signal.throwIfAborted();
  const { controller, signal: failed, unlink } = linkAbort(signal);
  const fail = (error: unknown): void => controller.abort(error);
  const link = endpoint(fail);
  onAbort(failed, link.close);
  await abortable(
    link.connect().then(() => check?.(link)),
    failed,
  ).catch(fail);
  unlink();
  failed.throwIfAborted();
  const stopReporting = onAbort(failed, () => onEnd(failed.reason));
  const close = (): void => {
    stopReporting();
    controller.abort();
  };
  return { ...link, fail, close };
}
