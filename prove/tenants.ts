/**
 * Two tenants share one durable server. One floods it with writes of every size, transactions,
 * ranges and watches. The other renews its leases and takes its locks. The flood may at most double
 * the latencies of the quiet tenant, in the median and in the 99th percentile.
 *
 * Measurements with and without the flood alternate, so that other load on the machine affects both
 * alike.
 *
 * Control: the same flood without limits and without fair queueing.
 */
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import type { Context, Experiment, Report } from '../scripts/experiment.ts';
import type { TenantLimits } from '../src/server/tenants/quotas.ts';
import { AuthService } from '../src/wire/messages/methods.ts';
import { GrpcClient } from '../src/wire/net/client/grpc-client.ts';
import { ask, quantile, startChild } from './support/child.ts';
import type { Tally } from './tenants/flood.ts';
import { QuietTenant, type Waits } from './tenants/quiet.ts';

export const experiment: Experiment = {
  about: 'a tenant that floods the server does not delay the renewals and locks of another',
  run,
};

const PASSWORD = 'a-long-password';
const LIMITS: TenantLimits = { requestsPerSecond: 500, writesInFlight: 64 };
const UNLIMITED: TenantLimits = { writesInFlight: 1e9, fairQueue: false };
const FACTOR_MAX = 2;
const SHORT: Extent = { windowMs: 3_000, samples: 2_000, pairs: 5 };
const LONG: Extent = { windowMs: 5_000, samples: 10_000, pairs: 40 };
const CONTROL: Extent = { windowMs: 2_000, samples: 100, pairs: 2 };
/** Time for the server to complete the remaining work of the flood. */
const SETTLE_MS = 200;
const QUANTILES = { median: 0.5, p99: 0.99 };
const KINDS = ['renewal', 'lock'] as const;
type Kind = (typeof KINDS)[number];

/** Measures pairs of windows until there are `samples` of each kind, or `pairs` of windows. */
interface Extent {
  readonly windowMs: number;
  readonly samples: number;
  readonly pairs: number;
}

interface Measured {
  readonly alone: Waits;
  readonly beside: Waits;
  /** The windows without the flood in two halves, which show how much the machine itself varies. */
  readonly halves: readonly [Waits, Waits];
  readonly flood: Tally;
}

async function run(context: Context): Promise<Report> {
  const extent = context.long ? LONG : SHORT;
  const limited = await measure(context, 'limited', { limits: LIMITS, extent });
  const unlimited = await measure(context, 'unlimited', { limits: UNLIMITED, extent: CONTROL });
  const worstLimited = Math.max(...KINDS.map((kind) => worstFactor(limited, kind)));
  const leastUnlimited = Math.min(...KINDS.map((kind) => worstFactor(unlimited, kind)));
  return {
    ok: worstLimited <= FACTOR_MAX && limited.flood.accepted > 0 && leastUnlimited > FACTOR_MAX,
    results: results(limited),
    control: results(unlimited),
  };
}

function noWaits(): Waits {
  return { renewal: [], lock: [], sync: [] };
}

function merge([one, other]: Measured['halves']): Waits {
  return {
    renewal: [...one.renewal, ...other.renewal],
    lock: [...one.lock, ...other.lock],
    sync: [...one.sync, ...other.sync],
  };
}

function sampleCount([one, other]: Measured['halves'], beside: Waits): number {
  return Math.min(one.lock.length + other.lock.length, beside.lock.length);
}

/** The variation of the machine itself: one half without the flood against the other. */
function selfVariation([one, other]: Measured['halves'], kind: Kind): number {
  const factor = slowdown(one[kind], other[kind], QUANTILES.p99);
  return Math.max(factor, 1 / factor);
}

function results(measured: Measured): Record<string, string | number> {
  const { alone, beside, halves, flood } = measured;
  const format = (waits: readonly number[]): string =>
    Object.values(QUANTILES)
      .map((share) => quantile(waits, share).toFixed(2))
      .join(' / ');
  const lines: Record<string, string | number> = {};
  for (const kind of [...KINDS, 'sync'] as const) {
    lines[`${kind} ms alone, p50 / p99`] = format(alone[kind]);
    lines[`${kind} ms beside the flood`] = format(beside[kind]);
  }
  for (const [name, factor] of factors(measured)) lines[name] = factor.toFixed(2);
  for (const kind of KINDS) {
    lines[`${kind}, p99, alone against alone`] = selfVariation(halves, kind).toFixed(2);
  }
  return {
    ...lines,
    'samples of each kind, alone': alone.lock.length,
    'samples beside the flood': beside.lock.length,
    'flood requests answered': flood.accepted,
    'flood requests refused': flood.refused,
  };
}

function factors({ alone, beside }: Measured): Map<string, number> {
  const all = new Map<string, number>();
  for (const kind of KINDS) {
    for (const [name, share] of Object.entries(QUANTILES)) {
      all.set(`${kind}, ${name}, times`, slowdown(alone[kind], beside[kind], share));
    }
  }
  return all;
}

function worstFactor({ alone, beside }: Measured, kind: Kind): number {
  const each = Object.values(QUANTILES).map((share) => slowdown(alone[kind], beside[kind], share));
  return Math.max(...each);
}

function slowdown(alone: Waits[Kind], beside: Waits[Kind], share: number): number {
  return quantile(beside, share) / quantile(alone, share);
}

const program = (name: string): URL => new URL(`./tenants/${name}.ts`, import.meta.url);

async function measure(
  context: Context,
  name: string,
  { limits, extent }: { readonly limits: TenantLimits; readonly extent: Extent },
): Promise<Measured> {
  const directory = join(context.scratch, name);
  const [server, port] = await startChild<number>(context, program('server'), [
    directory,
    JSON.stringify(limits),
  ]);
  const admin = new GrpcClient({ port });
  await populate(admin);
  const client = new GrpcClient({ port, metadata: [['token', await authenticate(admin, 'b/y')]] });
  const token = await authenticate(admin, 'a/x');
  const [flood] = await startChild(context, program('flood'), [String(port), token]);
  const quiet = await QuietTenant.open(client, context.scratch);
  const halves = [noWaits(), noWaits()] as const;
  const beside = noWaits();
  const { windowMs, samples, pairs } = extent;
  await quiet.work(windowMs / 2, noWaits());
  let tally: Tally = { accepted: 0, refused: 0 };
  for (let pair = 0; pair < pairs; pair++) {
    await quiet.work(windowMs, halves[pair % 2]!);
    await ask(flood, 'flood');
    await quiet.work(windowMs, beside);
    tally = await ask(flood, 'pause');
    if (sampleCount(halves, beside) >= samples) break;
    await pause(SETTLE_MS);
  }
  for (const each of [admin, client]) each.destroy();
  for (const each of [flood, server]) each.disconnect();
  const count = sampleCount(halves, beside);
  if (count < samples) {
    context.log(`${name}: only ${count} of ${samples} samples in the available time`);
  }
  context.log(
    `${name}: ${tally.accepted} requests of the flood answered, ${tally.refused} refused`,
  );
  return { alone: merge(halves), beside, halves, flood: tally };
}

async function populate(admin: GrpcClient): Promise<void> {
  for (const name of ['root', 'a/x', 'b/y']) {
    await admin.unary(AuthService.UserAdd, { name, password: PASSWORD });
    // For a user of a tenant, the role root covers the data of that tenant only.
    await admin.unary(AuthService.UserGrantRole, { user: name, role: 'root' });
  }
  await admin.unary(AuthService.AuthEnable, {});
}

async function authenticate(client: GrpcClient, name: string): Promise<string> {
  const { token } = await client.unary(AuthService.Authenticate, { name, password: PASSWORD });
  return token;
}
