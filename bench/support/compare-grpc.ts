/**
 * Compares our gRPC server with other servers under h2load, and our client with the grpc-js client.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { run, start } from '../../packages/etcd/test/http2/harness.ts';
import type { Bytes } from '../../packages/holdfast/src/base/bytes.ts';
import type { Context, Report } from '../../scripts/experiment.ts';
import { programArguments } from '../../scripts/program.ts';

export interface Comparison {
  /** The folder with the programs `server` and `client`. */
  readonly folder: string;
  /** The method that h2load calls, and the framed message that it sends. */
  readonly path: string;
  readonly message: Bytes;
  /** The name of the calls in the results. */
  readonly unit: string;
  /** The other servers. For each load, the required ratio of our throughput to theirs. */
  readonly others: Readonly<Record<string, Readonly<Record<string, number>>>>;
}

/** Connections, and streams on each. */
const LOADS = [
  [1, 1],
  [1, 64],
  [10, 32],
] as const;
/** The required throughput of our client relative to grpc-js, with 64 concurrent calls. */
const CLIENT_MUST = 3;

export async function compareGrpc(context: Context, comparison: Comparison): Promise<Report> {
  const { folder, path, message, unit, others } = comparison;
  const [seconds, rounds] = context.options.quick ? [1, 1] : [4, 3];
  const program = (name: string): string[] => programArguments(folder, name);
  const body = join(context.scratch, 'body');
  writeFileSync(body, message);
  const ports = new Map<string, string>();
  for (const kind of ['ours', ...Object.keys(others)]) {
    const server = await start(context.cleanup, process.execPath, [...program('server'), kind]);
    ports.set(kind, server.first.trim());
  }
  const clientRate = async (kind: string, atOnce: number): Promise<number> => {
    const args = [
      ...program('client'),
      kind,
      ports.get('ours')!,
      `${atOnce}`,
      `${seconds * 1_000}`,
    ];
    return Number(await run(process.execPath, args));
  };

  const results: Record<string, number> = {};
  const control: Record<string, number | boolean> = { broke: true };
  let ok = true;
  for (const [connections, streams] of LOADS) {
    const load = `${connections}×${streams}`;
    const args = ['-c', `${connections}`, '-m', `${streams}`, '-D', `${seconds}`, '-d', body];
    const rates = await inRounds(rounds, [...ports.keys()], (kind) =>
      h2load(`http://127.0.0.1:${ports.get(kind)}${path}`, args),
    );
    const ours = rates.get('ours')!;
    results[`server ${load}: ${unit}/s`] = Math.round(ours);
    for (const [name, required] of Object.entries(others)) {
      const ratio = ours / rates.get(name)!;
      control[`${name} ${load}: ${unit}/s`] = Math.round(rates.get(name)!);
      results[`server ${load}: ÷ ${name}`] = Number(ratio.toFixed(2));
      ok &&= ratio >= (required[load] ?? 0);
    }
  }
  for (const atOnce of [1, 64]) {
    const rates = await inRounds(rounds, ['ours', 'grpc-js'], (kind) => clientRate(kind, atOnce));
    const [ours, theirs] = [rates.get('ours')!, rates.get('grpc-js')!];
    results[`client, ${atOnce} at a time: ${unit}/s`] = Math.round(ours);
    control[`grpc-js client, ${atOnce} at a time: ${unit}/s`] = Math.round(theirs);
    results[`client, ${atOnce} at a time: ÷ grpc-js`] = Number((ours / theirs).toFixed(2));
    if (atOnce === 64) ok &&= ours / theirs >= CLIENT_MUST;
  }
  return { ok, results, control };
}

/** Returns the median rate of each kind. In alternating rounds, other load on the machine affects all alike. */
async function inRounds(
  rounds: number,
  kinds: readonly string[],
  measure: (kind: string) => Promise<number>,
): Promise<ReadonlyMap<string, number>> {
  const rates = new Map(kinds.map((kind) => [kind, [] as number[]]));
  for (let round = 0; round < rounds; round++) {
    for (const [kind, measured] of rates) measured.push(await measure(kind));
  }
  const median = (all: number[]): number => all.sort((a, b) => a - b)[all.length >> 1]!;
  return new Map([...rates].map(([kind, measured]) => [kind, median(measured)]));
}

/** Returns the requests per second. */
async function h2load(url: string, args: readonly string[]): Promise<number> {
  const headers = ['-H', 'content-type: application/grpc', '-H', 'te: trailers'];
  const output = await run('h2load', [...args, '--warm-up-time', '1', ...headers, url]);
  const rate = /finished in .*, ([0-9.]+) req\/s/.exec(output)?.[1];
  const failed = /([0-9]+) failed, ([0-9]+) errored/.exec(output);
  if (!rate || failed?.[1] !== '0' || failed?.[2] !== '0') throw new Error(output);
  return Number(rate);
}
