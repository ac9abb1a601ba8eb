/**
 * Finds the Redis primary and connects to it. We bypass the drivers' own routing, because it
 * retries commands on other servers and its sockets keep the process alive. If the user passes a
 * client, we only use it to read the connection settings.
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

/**
 * An `ioredis` or `redis` client for a standalone server, Sentinel, or a cluster. It doesn't have
 * to be connected.
 */
export interface RedisTarget {
  duplicate(): unknown;
}

/** How long to wait for one seed server when there's another to try. */
const SEED_MS_MAX = 2_000;
/** How long a link may keep sending after it asks a Sentinel which server is the primary. */
const CONFIRMED_MS = 2_000;
/**
 * How long to wait for Sentinels before sending anyway, so a Sentinel outage doesn't cost locks.
 */
const CONFIRM_WAIT_MS = 1_000;
/** How long to wait for each Sentinel. This leaves time to ask a third within `CONFIRM_WAIT_MS`. */
const CONFIRM_SEED_MS = 400;
const CONFIRM_MS_MAX = 10_000;
/** How long we allow for news of a failover to reach every Sentinel. */
const ANNOUNCE_MS = 1_000;
const REDIRECTS_MAX = 4;

/**
 * Creates a connector without opening a connection. Throws `invalid-argument` for an unusable
 * target, `unsupported` if no driver is installed, or `unavailable` if the client doesn't report
 * which database it selected.
 */
export async function createConnector(
  target: string | RedisTarget,
  clock: Clock = systemClock,
): Promise<Connector> {
  const topology = await readTopology(target, clock);
  if (topology.seeds.length === 0)
    throw invalidArgument(
      'The Redis client has no address to connect to. Configure at least one server.',
    );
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
    'Holdfast can\'t read connection settings from a Redis client pool, a "redis" 4 client, or a "redis" 5 Sentinel client. Pass the URL instead (redis://… or redis+sentinel://…).',
  );
}

async function loadDriver(): ReturnType<typeof ioredis.load> {
  try {
    return await ioredis.load();
  } catch (first) {
    return await nodeRedis.load().catch((second) => {
      throw new HoldfastError(
        'unsupported',
        `Couldn't load either Redis driver (you only need one). (1) ${errorMessage(first)} (2) ${errorMessage(second)}`,
        { cause: first },
      );
    });
  }
}

/** Connects to a standalone server or a cluster. Caches cluster nodes in case the seeds go down. */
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
        link.fail(new Error(`Sentinel promoted ${host}:${port} to primary`));
    };
    return keepConfirmed(link, confirm, { clock, askedAtMs });
  };
  return Object.assign(connect, { lagMs: CONFIRMED_MS + ANNOUNCE_MS });
}

/**
 * Holds back commands unless `confirm` ran recently, because a replaced primary keeps responding
 * normally until a Sentinel demotes it. A busy link reconfirms ahead of time, so it never waits.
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
  if (!reply)
    throw invalidArgument(
      `Sentinel has no primary named ${JSON.stringify(name)}. Check the name against your Sentinel configuration.`,
    );
  return { host: reply[0], port: Number(reply[1]) };
}

interface Limit {
  readonly clock: Clock;
  readonly signal?: AbortSignal;
}

/**
 * Tries each seed in order. A failed seed moves to the back, so the next attempt starts elsewhere.
 */
async function askInTurn<T>(
  seeds: Endpoint[],
  limit: Required<Limit> & { readonly seedMs?: number },
  ask: (seed: Endpoint, signal: AbortSignal) => Promise<T>,
): Promise<T> {
  for (const left = [...seeds]; ;) {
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

/**
 * Opens a link. `onEnd` is called at most once, only after this returns, and never after `close`.
 */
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
