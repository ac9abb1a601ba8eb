/** Opens a store, serves one read, and prints the elapsed time and memory use. */

import { openFileKv } from '../../packages/etcd/src/kv/file/kv.ts';
import { utf8 } from '../../packages/holdfast/src/base/bytes.ts';

const startMs = performance.now();
const kv = await openFileKv(process.argv[2]!, { create: false });
const { kvs } = await kv.range({ key: utf8(process.argv[3]!) });
const firstAnswerMs = performance.now() - startMs;
const { rss, heapUsed } = process.memoryUsage();
process.stdout.write(`${JSON.stringify({ found: kvs.length, firstAnswerMs, rss, heapUsed })}\n`);
await kv.close();
