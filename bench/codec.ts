/**
 * Compares the message codec with protobufjs and protobuf-es, for the messages of typical calls.
 */
import { fromBinary, toBinary } from '@bufbuild/protobuf';
import { decode, encode } from '../packages/etcd/src/wire/messages/codec.ts';
import type { MessageType } from '../packages/etcd/src/wire/messages/descriptor.ts';
import {
  PutRequest,
  RangeResponse,
  TxnRequest,
  WatchResponse,
} from '../packages/etcd/src/wire/messages/gen/rpc.ts';
import { protobufEs, protobufJs } from '../packages/etcd/test/messages/references.ts';
import { utf8 } from '../packages/holdfast/src/base/bytes.ts';
import type { Context, Experiment, Report } from '../scripts/experiment.ts';

const header = {
  clusterId: 14_841_639_068_965_178_418n,
  memberId: 10_276_657_743_932_975_437n,
  revision: 123_456,
  raftTerm: 2,
};
const pair = (i: number) => ({
  key: utf8(`locks/orders/${i}/694d7a3b2c1`),
  createRevision: 100_000 + i,
  modRevision: 100_000 + i,
  version: 1,
  value: new Uint8Array(64).fill(97),
  lease: 7_587_862_094_923_467_537n,
});

interface Case {
  readonly name: string;
  readonly type: MessageType<object>;
  readonly message: object;
}

const CASES: readonly Case[] = [
  {
    name: 'put',
    type: PutRequest,
    message: { key: utf8('bench/key/000123'), value: new Uint8Array(64).fill(120), lease: 77n },
  },
  {
    name: 'range1',
    type: RangeResponse,
    message: { header, kvs: [pair(1)], count: 1 },
  },
  {
    name: 'range50',
    type: RangeResponse,
    message: { header, kvs: Array.from({ length: 50 }, (_, i) => pair(i)), count: 50 },
  },
  {
    name: 'lock',
    type: TxnRequest,
    message: {
      compare: [{ target: 1, key: utf8('locks/orders/1/694d'), createRevision: 0 }],
      success: [
        { requestPut: { key: utf8('locks/orders/1/694d'), lease: 7_587_862_094_923_467_537n } },
        {
          requestRange: {
            key: utf8('locks/orders/1/'),
            rangeEnd: utf8('locks/orders/10'),
            limit: 1,
          },
        },
      ],
      failure: [{ requestRange: { key: utf8('locks/orders/1/694d') } }],
    },
  },
  {
    name: 'event',
    type: WatchResponse,
    message: { header, watchId: 3, events: [{ kv: pair(1) }] },
  },
];

/**
 * Operations per second of processor time. Takes the best of four rounds, because other programs
 * share the machine.
 */
function rate(work: () => unknown, ms: number): number {
  let best = 0;
  for (let round = 0; round < 4; round++) {
    let count = 0;
    const start = process.cpuUsage();
    let usedMs = 0;
    while (usedMs < ms) {
      for (let i = 0; i < 2_000; i++) kept = work();
      count += 2_000;
      const used = process.cpuUsage(start);
      usedMs = (used.user + used.system) / 1_000;
    }
    best = Math.max(best, (count / usedMs) * 1_000);
  }
  return best;
}

/** Keeps the last result, so that the compiler cannot remove the measured work. */
let kept: unknown;

async function run(context: Context): Promise<Report> {
  const ms = context.long ? 500 : 100;
  const root = protobufJs();
  const registry = protobufEs(root);
  const results: Record<string, number> = {};
  const others: Record<string, number> = {};
  let ok = true;
  for (const { name, type, message } of CASES) {
    const bytes = encode(type, message).slice();
    const js = root.lookupType(type.name);
    const jsMessage = js.decode(bytes);
    const schema = registry.getMessage(type.name)!;
    const esMessage = fromBinary(schema, bytes);
    const rates = {
      encode: [
        rate(() => encode(type, message), ms),
        rate(() => js.encode(jsMessage).finish(), ms),
        rate(() => toBinary(schema, esMessage), ms),
      ],
      decode: [
        rate(() => decode(type, bytes), ms),
        rate(() => js.decode(bytes), ms),
        rate(() => fromBinary(schema, bytes), ms),
      ],
    };
    for (const [direction, [ours = 0, pj = 0, es = 0]] of Object.entries(rates)) {
      results[`${name}.${direction}`] = Math.round(ours);
      others[`${name}.${direction}.protobufjs`] = Math.round(pj);
      others[`${name}.${direction}.protobuf-es`] = Math.round(es);
      ok &&= ours > es;
      context.log(
        `${`${name} (${bytes.length} bytes) ${direction}`.padEnd(28)} ours ${show(ours)}  protobufjs ${show(pj)}  protobuf-es ${show(es)}`,
      );
    }
  }
  const perCall = 1e6 / results['put.decode']! + 1e6 / results['range1.encode']!;
  results['microseconds per call'] = Math.round(perCall * 100) / 100;
  context.log(
    `decode a request and encode its response: ${perCall.toFixed(2)} µs of the 10 a call may take at 100,000/s`,
  );
  ok &&= perCall < 3 && kept !== undefined;
  return { ok, results, control: { ...others, broke: true } };
}

const show = (perSecond: number): string => `${(perSecond / 1e3).toFixed(0)}k/s`.padStart(9);

export const experiment: Experiment = {
  about: 'compares our message codec with protobufjs and protobuf-es',
  run,
};
