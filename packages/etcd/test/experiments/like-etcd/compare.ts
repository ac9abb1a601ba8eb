/**
 * Sends the same sequence of random requests to a real etcd and to our server. Apart from IDs, all
 * responses, error codes, error messages, and watch events must match.
 *
 * Control: a server that miscounts versions must be detected.
 */
import { setTimeout as pause } from 'node:timers/promises';
import type { Context, Experiment, Report } from '../../../../../scripts/experiment.ts';
import { startEtcd } from '../../../../../test/support/servers/etcd.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { type Random, seededRandom } from '../../../../holdfast/src/base/random.ts';
import type { Kv } from '../../../src/kv/contract.ts';
import { openMemoryKv } from '../../../src/kv/memory/kv.ts';
import type { OperationResult } from '../../../src/kv/model/transaction.ts';
import { serve } from '../../../src/server/serve.ts';
import type { Method } from '../../../src/wire/messages/descriptor.ts';
import { toJson } from '../../../src/wire/messages/json.ts';
import { KVService, LeaseService, WatchService } from '../../../src/wire/messages/methods.ts';
import { attachedStatus } from '../../../src/wire/messages/status.ts';
import { GrpcClient } from '../../../src/wire/net/client/grpc-client.ts';

interface Step {
  readonly method: Method;
  readonly request: object;
}

interface Difference {
  readonly step: string;
  readonly etcd: string;
  readonly ours: string;
}

const KEYS = ['a', 'aa', 'ab', 'b', 'ba', 'c', 'd'];
const ENDS = ['b', 'c', 'a', 'e', '\0', 'ab'];
const LEASES = [11n, 12n, 13n, 14n];
/**
 * etcd accepts two kinds of transactions that change a key twice in one revision: a nested
 * transaction that puts a key before a later one deletes it, and a put beside a delete "to the very
 * end". Our server refuses both as duplicate keys. After a request that only one side refuses, the
 * stores differ. So the generator avoids both kinds, and remaining refusals are counted separately.
 */
const DUPLICATE = 'duplicate key given in txn request';
const WATCH_QUIET_MS = 400;

export const experiment: Experiment = {
  about: 'our server responds to random requests the same way as a real etcd',
  needs: { etcd: 'etcd-server' },
  run,
};

async function run(context: Context): Promise<Report> {
  const requests = context.long ? 20_000 : 5_000;
  const steps = generate(seededRandom(context.seed), requests);
  const result = await compare(context, steps, (kv) => kv);
  for (const difference of result.differences.slice(0, 10)) {
    context.log(`${difference.step}\n  etcd: ${difference.etcd}\n  ours: ${difference.ours}`);
  }
  const mutant = await compare(context, steps.slice(0, 2_000), miscountVersions);
  return {
    ok: result.differences.length === 0 && mutant.differences.length > 0,
    results: {
      requests,
      'answers that differ': result.differences.length,
      'refused by us alone (explained)': result.stricter,
      'watch events compared': result.events,
      'errors compared': result.errors,
    },
    control: { 'answers that differ when versions are miscounted': mutant.differences.length },
  };
}

async function compare(
  context: Context,
  steps: readonly Step[],
  mutate: (kv: Kv) => Kv,
): Promise<{ differences: Difference[]; stricter: number; events: number; errors: number }> {
  const etcd = await startEtcd();
  context.cleanup(() => etcd.stop());
  const kv = mutate(await openMemoryKv({ retainRevisions: 0 }));
  const server = await serve({ kv, listen: { port: 0 } });
  context.cleanup(() => server.close());
  const [theirs, ours] = [Number(new URL(etcd.url).port), server.port].map(
    (port) => new GrpcClient({ port, deadlineMs: 10_000 }),
  ) as [GrpcClient, GrpcClient];
  const [a, b] = [await answers(theirs, steps), await answers(ours, steps)];
  const differences: Difference[] = [];
  let stricter = 0;
  for (const [index, step] of steps.entries()) {
    const [etcdAnswer, ourAnswer] = [a.lines[index]!, b.lines[index]!];
    if (etcdAnswer === ourAnswer) continue;
    if (ourAnswer.endsWith(DUPLICATE)) {
      stricter++;
      continue;
    }
    const what = `${index} ${step.method.name} ${toJson(step.method.request, step.request)}`;
    differences.push({ step: what, etcd: etcdAnswer, ours: ourAnswer });
  }
  if (a.events.join('\n') !== b.events.join('\n')) {
    const at = a.events.findIndex((event, index) => event !== b.events[index]);
    differences.push({
      step: `watch event ${at}`,
      etcd: a.events[at] ?? 'none',
      ours: b.events[at] ?? 'none',
    });
  }
  for (const client of [theirs, ours]) client.destroy();
  const errors = a.lines.filter((line) => line.startsWith('error')).length;
  return { differences, stricter, events: a.events.length, errors };
}

async function answers(
  client: GrpcClient,
  steps: readonly Step[],
): Promise<{ lines: string[]; events: string[] }> {
  const events: string[] = [];
  const watch = client.stream(WatchService.Watch);
  let onCreated = (): void => {};
  const created = new Promise<void>((resolve) => {
    onCreated = resolve;
  });
  const reading = (async () => {
    for await (const response of watch.responses()) {
      if (response.created) onCreated();
      for (const event of response.events) {
        events.push(toJson(WatchService.Watch.response, { events: [event] }));
      }
    }
  })().catch(() => {});
  watch.send({ createRequest: { key: utf8('a'), rangeEnd: utf8('c'), prevKv: true } });
  await created;
  const lines: string[] = [];
  for (const step of steps) lines.push(await answer(client, step));
  await quiet(events);
  watch.cancel();
  await reading;
  return { lines, events };
}

async function answer(client: GrpcClient, { method, request }: Step): Promise<string> {
  try {
    const response = await client.unary(method, request as never);
    return normalize(toJson(method.response, response as object));
  } catch (error) {
    const status = attachedStatus(error);
    return `error ${status?.code} ${status?.message}`;
  }
}

/**
 * Removes ids and terms, which differ between clusters, and the remaining TTL, which depends on
 * time.
 */
function normalize(json: string): string {
  return json
    .replace(/"(cluster_id|member_id|raft_term)":"\d+",?/g, '')
    .replace(/"TTL":"\d+"/g, '"TTL":"some"')
    .replaceAll(',}', '}');
}

async function quiet(events: readonly string[]): Promise<void> {
  for (let seen = -1; seen !== events.length; ) {
    seen = events.length;
    await pause(WATCH_QUIET_MS);
  }
}

// ─── requests ──────────────────────────────────────────────────────────────────────────────────

function generate(random: Random, count: number): Step[] {
  const steps: Step[] = [];
  for (let at = 0; at < count; at++) steps.push(one(random, at));
  return steps;
}

function one(random: Random, at: number): Step {
  const draw = random.next();
  if (draw < 0.3) return { method: KVService.Range, request: range(random, at) };
  if (draw < 0.55) return { method: KVService.Put, request: put(random) };
  if (draw < 0.65) return { method: KVService.DeleteRange, request: remove(random) };
  if (draw < 0.85) return { method: KVService.Txn, request: txn(random, at, 0) };
  if (draw < 0.88)
    return {
      method: KVService.Compact,
      request: { revision: Math.max(1, Math.floor(at / 3) - random.integer(0, 60)) },
    };
  const ID = random.pick(LEASES);
  if (draw < 0.93)
    return {
      method: LeaseService.LeaseGrant,
      request: { ID, TTL: random.pick([60, 600, 9_000_000_001]) },
    };
  if (draw < 0.96) return { method: LeaseService.LeaseRevoke, request: { ID } };
  return { method: LeaseService.LeaseTimeToLive, request: { ID } };
}

const key = (random: Random): Uint8Array => utf8(random.chance(0.03) ? '' : random.pick(KEYS));
const maybeEnd = (random: Random): object =>
  random.chance(0.5) ? { rangeEnd: utf8(random.pick(ENDS)) } : {};

function range(random: Random, at: number): object {
  const past = Math.floor(at / 3);
  // With a limit and no order, etcd sorts only the first keys that it reads; our server sorts all.
  const limited = random.chance(0.2);
  return {
    key: key(random),
    ...maybeEnd(random),
    ...(limited ? { limit: random.integer(0, 4) } : {}),
    ...(random.chance(0.25) ? { revision: random.integer(-1, past + 10) } : {}),
    ...(random.chance(0.3)
      ? { sortTarget: random.integer(0, 5), sortOrder: random.integer(limited ? 1 : 0, 3) }
      : {}),
    ...(random.chance(0.1) ? { keysOnly: true } : {}),
    ...(random.chance(0.1) ? { countOnly: true } : {}),
    ...(random.chance(0.1) ? { minModRevision: random.integer(0, past + 2) } : {}),
    ...(random.chance(0.1) ? { maxCreateRevision: random.integer(0, past + 2) } : {}),
  };
}

function put(random: Random): object {
  return {
    key: key(random),
    // Values are distinct, because the order of equal values is unspecified.
    value: utf8(random.chance(0.1) ? '' : String(random.integer(0, 1_000_000))),
    ...(random.chance(0.2) ? { lease: random.pick(LEASES) } : {}),
    ...(random.chance(0.3) ? { prevKv: true } : {}),
    ...(random.chance(0.05) ? { ignoreValue: true } : {}),
    ...(random.chance(0.05) ? { ignoreLease: true } : {}),
  };
}

function remove(random: Random): object {
  return { key: key(random), ...maybeEnd(random), ...(random.chance(0.4) ? { prevKv: true } : {}) };
}

/**
 * Bounds a delete "to the very end", which etcd's check for duplicate keys takes for an empty
 * range.
 */
function bounded(request: { rangeEnd?: Uint8Array }): object {
  return request.rangeEnd?.[0] === 0 ? { ...request, rangeEnd: utf8('e') } : request;
}

function txn(random: Random, at: number, depth: number): object {
  const list = <T>(most: number, make: () => T): T[] =>
    Array.from({ length: random.integer(0, most + 1) }, make);
  /** One nested transaction per list: see `DUPLICATE`. */
  let nested = false;
  const operation = (): object => {
    const draw = random.next();
    if (draw < 0.4) return { requestRange: range(random, at) };
    if (draw < 0.75) return { requestPut: put(random) };
    if (draw < 0.9 || depth > 1 || nested) return { requestDeleteRange: bounded(remove(random)) };
    nested = true;
    return { requestTxn: txn(random, at, depth + 1) };
  };
  const branch = (): object[] => {
    nested = false;
    return list(3, operation);
  };
  return {
    compare: list(2, () => compareOf(random, at)),
    success: branch(),
    failure: branch(),
  };
}

function compareOf(random: Random, at: number): object {
  const target = random.integer(0, 5);
  const number = random.pick([0, 1, 2, Math.floor(at / 3)]);
  const union = [
    { version: number },
    { createRevision: number },
    { modRevision: number },
    { value: utf8(String(random.integer(0, 9))) },
    { lease: random.pick([0n, ...LEASES]) },
  ][target];
  return {
    key: key(random),
    ...(random.chance(0.3) ? { rangeEnd: utf8(random.pick(ENDS)) } : {}),
    result: random.integer(0, 4),
    target,
    ...union,
  };
}

// ─── control ───────────────────────────────────────────────────────────────────────────────────

/** A store that reports a version one too high for every replaced key. */
function miscountVersions(kv: Kv): Kv {
  const mutate = (result: OperationResult): OperationResult =>
    result.type === 'put' && result.prevKv
      ? { ...result, prevKv: { ...result.prevKv, version: result.prevKv.version + 1 } }
      : result;
  return {
    ...kv,
    txn: async (request, call) => {
      const answered = await kv.txn(request, call);
      return { ...answered, results: answered.results.map(mutate) };
    },
  };
}
