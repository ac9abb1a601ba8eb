/**
 * Freezes a client in the middle of a lock request on MySQL or MongoDB, where a request is a read
 * followed by a write. A proxy holds back some of the write until the client thaws.
 */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, createConnection, createServer, type Socket } from 'node:net';
import { setTimeout as pause } from 'node:timers/promises';
import { eventually, within } from '#support/waiting.ts';
import { nextMessage } from '../../support/child.ts';
import { BOUND_MS, measure, type Scene, TTL_MS } from './scene.ts';

/** The share of the write that reaches the server before the freeze. */
export const FREEZE_POINTS = {
  'between its read and its write': 0,
  'with half of its write sent': 0.5,
  'before the response to its write': 1,
};

const WRITE = /insert into holdfast_locks|update\0.{4}holdfast_locks/s;

export async function freezeMidRequest(scene: Scene, share: number): Promise<number> {
  const struck = Promise.withResolvers<() => void>();
  let hasStruck = false;
  const url = await startRelay(scene, (chunk, client, server) => {
    const text = chunk.toString('latin1');
    const isLockWrite = WRITE.test(text) && text.includes(Buffer.from(scene.name).toString('hex'));
    if (hasStruck || !isLockWrite) return void server.write(chunk);
    hasStruck = true;
    child.kill('SIGSTOP');
    client.pause();
    const sentBytes = Math.floor(chunk.length * share);
    server.write(chunk.subarray(0, sentBytes));
    struck.resolve(() => server.write(chunk.subarray(sentBytes), () => client.resume()));
  });
  const next = await scene.connect();
  const child = await scene.startWorker('interrupted', url, `${TTL_MS}`);
  let isChildHolding = false;
  const childHolds = nextMessage(child).then(() => (isChildHolding = true));
  childHolds.catch(() => {});
  child.send('lock');
  const sendRest = await within(struck.promise, 'the write');
  const isTaken = async () => (await next.inspect(scene.name)).holders.length > 0;
  if (share === 1) await eventually(isTaken, "the frozen client's lock");

  // Unless its write has committed, the frozen client must not even delay the next one until its session expires.
  const acquiring = next.acquire(scene.name);
  const ms = await measure(acquiring, share === 1 ? BOUND_MS : TTL_MS / 2);
  sendRest();
  child.kill('SIGCONT');
  await pause(TTL_MS);
  const grant = await acquiring;
  assert(grant.held && !isChildHolding, 'the delayed write took the lock');
  await grant.release();
  await measure(childHolds);
  return ms;
}

/** Starts a proxy that leaves it to `forward` to send the client's data. Returns its URL. */
async function startRelay(
  { backend, context }: Scene,
  forward: (chunk: Buffer, client: Socket, server: Socket) => void,
): Promise<string> {
  const url = new URL(backend.url);
  const target = { host: url.hostname, port: Number(url.port) };
  const relay = createServer((client) => {
    const server = createConnection(target);
    for (const socket of [client, server]) socket.on('error', () => {});
    context.cleanup(() => [client.destroy(), server.destroy()]);
    server.pipe(client);
    client.on('data', (chunk: Buffer) => forward(chunk, client, server));
  }).listen(0, '127.0.0.1');
  context.cleanup(() => relay.close());
  await once(relay, 'listening');
  url.port = `${(relay.address() as AddressInfo).port}`;
  return url.href;
}
