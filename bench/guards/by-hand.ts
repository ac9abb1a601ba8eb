/**
 * What a user would write instead of each guard: the shortest token check that works, or a proxy
 * that checks nothing. None of these evicts a paused holder or detects a retried request.
 */
import { open, readFile, rename } from 'node:fs/promises';
import { Agent, createServer, type RequestListener, request, type Server } from 'node:http';
import {
  createConnection,
  createServer as createTcpServer,
  type Server as TcpServer,
} from 'node:net';
import { dirname } from 'node:path';
import type Database from 'better-sqlite3';
import type { Redis } from 'ioredis';
import type { ClientSession, Collection } from 'mongodb';
import type { PoolConnection, ResultSetHeader } from 'mysql2/promise';
import type pg from 'pg';

/** Advances a high-water mark that already exists, and returns whether the token was accepted. */
export type Check<Tx> = (tx: Tx, mark: string, token: number) => Promise<boolean>;

const ADVANCE_NOTE = 'update notes set value = ? where name = ? and value + 0 <= ?';
const SET_IF_CURRENT = `
  if tonumber(ARGV[1]) < tonumber(redis.call('GET', KEYS[1]) or 0) then return 0 end
  redis.call('SET', KEYS[1], ARGV[1])
  redis.call('SET', KEYS[2], ARGV[2])
  return 1`;

export function ensureAccepted(isAccepted: boolean): void {
  if (!isAccepted) throw new Error('The handwritten check rejected the token.');
}

export const checkOnPostgres: Check<pg.PoolClient> = async (tx, mark, token) => {
  const advance = 'update marks set token = $2 where name = $1 and token <= $2';
  return (await tx.query(advance, [mark, token])).rowCount === 1;
};

export const checkOnMysql: Check<PoolConnection> = async (tx, mark, token) =>
  (await tx.query<ResultSetHeader>(ADVANCE_NOTE, [token, mark, token]))[0].affectedRows === 1;

export const checkOnSqlite: Check<Database.Database> = async (tx, mark, token) =>
  tx.prepare(ADVANCE_NOTE).run(token, mark, token).changes === 1;

export function checkOnMongodb(
  marks: Collection<{ _id: string; token: number }>,
): Check<ClientSession> {
  return async (session, _id, token) => {
    const filter = { _id, token: { $lte: token } };
    return (await marks.updateOne(filter, { $set: { token } }, { session })).matchedCount === 1;
  };
}

export async function checkedSet(
  client: Redis,
): Promise<(key: string, value: string, token: number) => Promise<void>> {
  const script = String(await client.script('LOAD', SET_IF_CURRENT));
  return async (key, value, token) =>
    ensureAccepted((await client.evalsha(script, 2, `${key}:mark`, key, token, value)) === 1);
}

export async function replaceFile(path: string, content: string): Promise<void> {
  const writer = await open(`${path}.new`, 'w');
  await writer.writeFile(content);
  await writer.sync();
  await writer.close();
  await rename(`${path}.new`, path);
  const folder = await open(dirname(path), 'r');
  await folder.sync();
  await folder.close();
}

/** Keeps the mark in a second file. Unlike the guard, this doesn't make the check and the write atomic. */
export async function replaceCheckedFile(
  path: string,
  content: string,
  token: number,
): Promise<void> {
  const mark = Number(await readFile(`${path}.mark`, 'utf8').catch(() => 0));
  ensureAccepted(token >= mark);
  if (token > mark) await replaceFile(`${path}.mark`, String(token));
  await replaceFile(path, content);
}

/** Stores the token in front of the content, and replaces both with a conditional write. */
export async function putCheckedObject(url: string, content: string, token: number): Promise<void> {
  const present = await fetch(url);
  const stored = await present.text();
  ensureAccepted(!present.ok || token >= Number.parseInt(stored, 10));
  const headers = present.ok
    ? { 'if-match': present.headers.get('etag')! }
    : { 'if-none-match': '*' };
  const response = await fetch(url, { method: 'PUT', headers, body: `${token} ${content}` });
  await response.arrayBuffer();
  ensureAccepted(response.ok);
}

/** Keeps the marks in memory, so unlike the guard's, they don't survive a restart. */
export function checkedHandler(): RequestListener {
  const marks = new Map<string | undefined, number>();
  return ({ url, headers }, response) => {
    const token = Number(headers['holdfast-token']);
    if (token >= (marks.get(url) ?? 0)) marks.set(url, token);
    else response.statusCode = 409;
    response.end();
  };
}

export function bareHttpProxy(upstream: string, keepAlive: boolean): Server {
  const agent = new Agent({ keepAlive });
  return createServer((incoming, response) => {
    // The `connection` header only describes one hop, and forwarding it would override `keepAlive`.
    const { connection: _, ...headers } = incoming.headers;
    const outgoing = request(upstream + incoming.url, { method: incoming.method, headers, agent });
    outgoing.on('error', () => response.destroy());
    outgoing.on('response', (reply) => reply.pipe(response.writeHead(reply.statusCode!)));
    incoming.pipe(outgoing);
  }).on('close', () => agent.destroy());
}

export function bareTcpProxy(port: number): TcpServer {
  return createTcpServer((client) => {
    const device = createConnection(port, '127.0.0.1');
    client.on('error', () => device.destroy());
    device.on('error', () => client.destroy());
    client.pipe(device).pipe(client);
  });
}
