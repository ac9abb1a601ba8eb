/**
 * The flood target, which runs in its own process so that its memory can be measured. It sends its
 * ports over IPC at startup, and reports memory use and event loop delay on request.
 */
import { readFileSync } from 'node:fs';
import { monitorEventLoopDelay } from 'node:perf_hooks';
import type { Rate } from '../../src/base/token-bucket.ts';
import type { Limits } from '../../src/wire/http2/limits.ts';
import { ClientMemoryBudget } from '../../src/wire/net/limits/client-memory-budget.ts';
import { listen } from '../../src/wire/net/server/server.ts';
import { Echo } from './harness.ts';

const [mode, keyFile, certFile] = process.argv.slice(2);
const off = mode === 'off';
const endless: Rate = { burst: Number.POSITIVE_INFINITY, perSecond: 0 };
const never = Number.POSITIVE_INFINITY;

const noLimits: Limits = {
  frameBytes: 16_384,
  headerListBytes: never,
  headers: never,
  headerBlockBytes: never,
  headerBombBytes: never,
  continuations: never,
  concurrentStreams: never,
  settingsEntries: never,
  bufferedBytes: never,
  resets: endless,
  pings: endless,
  settings: endless,
  emptyFrames: endless,
  windowUpdates: endless,
  uselessFrames: endless,
};
/** Short timeouts, so that slow attacks end within a test. */
const shortTimeouts = {
  handshakeTimeoutMs: 1_000,
  frameTimeoutMs: 1_000,
  idleTimeoutMs: 1_000,
  writeTimeoutMs: 1_000,
  drainGraceMs: 500,
  sweepMs: 200,
  maxConnectionsPerAddress: 600,
};
const noTimeouts = {
  handshakeTimeoutMs: 2 ** 31 - 1,
  frameTimeoutMs: never,
  idleTimeoutMs: never,
  writeTimeoutMs: never,
  maxConnectionsPerAddress: never,
  budget: new ClientMemoryBudget(never),
};

const options = {
  accept: () => new Echo(),
  ...(off ? { limits: noLimits, ...noTimeouts } : shortTimeouts),
};
const plain = await listen(options);
const tls = await listen({
  ...options,
  tls: { key: readFileSync(keyFile!), cert: readFileSync(certFile!) },
});
const delay = monitorEventLoopDelay({ resolution: 5 });
delay.enable();

process.on('message', () => {
  const lag = delay.max / 1e6;
  delay.reset();
  process.send?.({ rss: process.memoryUsage.rss(), lag, connections: plain.connections });
});
process.on('disconnect', () => process.exit(0));
process.send?.({ plain: plain.port, tls: tls.port });
