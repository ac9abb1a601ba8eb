/**
 * Runs a server with users on the embedded engine in its own process. In the control, its limit on
 * unfinished requests is off. Every message is answered with the peak resident memory in MiB.
 */
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { utf8 } from '../../src/base/bytes.ts';
import { openFileEngine } from '../../src/engine/file/engine.ts';
import { serve } from '../../src/server/serve.ts';
import { AuthService } from '../../src/wire/messages/methods.ts';
import { GrpcClient } from '../../src/wire/net/client/grpc-client.ts';

const [directory = '', mode = ''] = process.argv.slice(2);
const KEYS = 30_000;
const KEYS_PER_WRITE = 100;
const VALUE = new Uint8Array(300).fill(0x76);
const DESCRIPTORS = 512;
const ROOT = { name: 'root', password: 'root-secret' };
const OFF = { clientMemoryBytesMax: Number.POSITIVE_INFINITY };

// Few enough file descriptors for an attacker to use up.
execFileSync('prlimit', [`--pid=${process.pid}`, `--nofile=${DESCRIPTORS}:${DESCRIPTORS}`]);
const engine = await openFileEngine(directory);
for (let at = 0; at < KEYS; at += KEYS_PER_WRITE) {
  const success = Array.from({ length: KEYS_PER_WRITE }, (_, i) => ({
    type: 'put' as const,
    key: utf8(`key/${String(at + i).padStart(8, '0')}`),
    value: VALUE,
  }));
  await engine.txn({ success });
}
const server = await serve({ engine, listen: { port: 0 }, ...(mode === 'off' ? OFF : {}) });
const client = new GrpcClient({ port: server.port });
await client.unary(AuthService.UserAdd, ROOT);
await client.unary(AuthService.UserGrantRole, { user: 'root', role: 'root' });
await client.unary(AuthService.AuthEnable, {});
const { token } = await client.unary(AuthService.Authenticate, ROOT);
client.destroy();

process.on('disconnect', () => process.exit());
process.on('message', () => {
  const peak = /^VmHWM:\s+(\d+)/m.exec(readFileSync('/proc/self/status', 'utf8'));
  process.send?.(Math.round(Number(peak?.[1]) / 1_024));
});
process.send?.({ port: server.port, token });
