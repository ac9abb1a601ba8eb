/**
 * A server for tests with access control and one user of each kind, reachable over gRPC and JSON:
 *
 * - `root` may do everything
 *
 * - `ann` may read and write [a, c)
 *
 * - `eve` may do nothing
 */
import { text, utf8 } from '../../../holdfast/src/base/bytes.ts';
import { HoldfastError } from '../../../holdfast/src/model/errors.ts';
import type { EmbeddedKv } from '../../src/kv/embedded.ts';
import { openMemoryKv } from '../../src/kv/memory/kv.ts';
import { prefixRange } from '../../src/kv/model/range.ts';
import type { KeyValue } from '../../src/kv/model/transaction.ts';
import { type RunningServer, type ServeOptions, serve } from '../../src/server/serve.ts';
import type { Method } from '../../src/wire/messages/descriptor.ts';
import { toJson } from '../../src/wire/messages/json.ts';
import { AuthService, KVService } from '../../src/wire/messages/methods.ts';
import { attachedStatus } from '../../src/wire/messages/status.ts';
import { GrpcClient, type GrpcClientOptions } from '../../src/wire/net/client/grpc-client.ts';

export const PASSWORDS = {
  root: 'root-secret-4711',
  ann: 'ann-secret-4712',
  eve: 'eve-secret-4713',
};
export type UserName = keyof typeof PASSWORDS;
const PERMITTED = { permType: 2, key: utf8('a'), rangeEnd: utf8('c') };

export interface Denial {
  readonly code: number;
  readonly message: string;
}

export class ServerFixture implements AsyncDisposable {
  readonly kv: EmbeddedKv;
  readonly server: RunningServer;
  readonly logged: string[];
  readonly #clients: GrpcClient[] = [];
  readonly #tokens = new Map<string, string>();

  static async open(options: Partial<ServeOptions> = {}): Promise<ServerFixture> {
    return await ServerFixture.#serve(await openMemoryKv(), options);
  }

  static async #serve(kv: EmbeddedKv, options: Partial<ServeOptions>): Promise<ServerFixture> {
    const logged: string[] = [];
    const log: ServeOptions['log'] = (...line) => void logged.push(JSON.stringify(line));
    const fast = { passwordCost: 2 };
    const server = await serve({ kv, listen: { port: 0 }, log, ...fast, ...options });
    return new ServerFixture(kv, server, logged);
  }

  private constructor(kv: EmbeddedKv, server: RunningServer, logged: string[]) {
    this.kv = kv;
    this.server = server;
    this.logged = logged;
  }

  client(options: Partial<GrpcClientOptions> = {}): GrpcClient {
    const client = new GrpcClient({ port: this.server.port, deadlineMs: 10_000, ...options });
    this.#clients.push(client);
    return client;
  }

  /**
   * Opens a server that starts with the users and roles that `withAccessControl` creates. Only the
   * first one in a process hashes the passwords, which takes most of the time.
   */
  static async openWithAccessControl(options: Partial<ServeOptions> = {}): Promise<ServerFixture> {
    const kv = await openMemoryKv();
    accessKeys ??= await makeAccessKeys();
    await kv.txn({
      success: accessKeys.map(({ key, value }) => ({ type: 'put', key, value })),
    });
    return await ServerFixture.#serve(kv, options);
  }

  /** Creates the users and enables access control. */
  async withAccessControl(options: Partial<GrpcClientOptions> = {}): Promise<this> {
    const client = this.client(options);
    for (const [name, password] of Object.entries(PASSWORDS)) {
      await client.unary(AuthService.UserAdd, { name, password });
    }
    await client.unary(AuthService.UserGrantRole, { user: 'root', role: 'root' });
    await client.unary(AuthService.RoleAdd, { name: 'ab' });
    await client.unary(AuthService.RoleGrantPermission, { name: 'ab', perm: PERMITTED });
    await client.unary(AuthService.UserGrantRole, { user: 'ann', role: 'ab' });
    await client.unary(AuthService.AuthEnable, {});
    return this;
  }

  async token(name: UserName, tls?: GrpcClientOptions['tls']): Promise<string> {
    const request = { name, password: PASSWORDS[name] };
    const { token } = await this.client(tls && { tls }).unary(AuthService.Authenticate, request);
    this.#tokens.set(name, token);
    return token;
  }

  async as(name: UserName, options: Partial<GrpcClientOptions> = {}): Promise<GrpcClient> {
    return this.client({ ...options, metadata: [['token', await this.token(name, options.tls)]] });
  }

  async values(key: string, end?: string): Promise<string[]> {
    const root = await this.as('root');
    const range = { key: utf8(key), ...(end === undefined ? {} : { rangeEnd: utf8(end) }) };
    const { kvs } = await root.unary(KVService.Range, range);
    return kvs.map(({ value }) => text(value));
  }

  json(path: string, body: string, headers: Record<string, string> = {}): Promise<Response> {
    return fetch(`http://127.0.0.1:${this.server.port}${path}`, { method: 'POST', body, headers });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const client of this.#clients) client.destroy();
    await this.server.close();
    await this.kv.close();
  }
}

/** The prefix under which the server stores users, roles and whether access control is on. */
const ACCESS_KEY = utf8('\0auth');
let accessKeys: readonly KeyValue[] | undefined;

async function makeAccessKeys(): Promise<readonly KeyValue[]> {
  await using fixture = await (await ServerFixture.open()).withAccessControl();
  return (await fixture.kv.range(prefixRange(ACCESS_KEY))).kvs;
}

/** Makes a call over gRPC. Returns the error if it was refused, or undefined. */
export async function refusedCall(
  client: GrpcClient,
  method: Method,
  request: object,
): Promise<Denial | undefined> {
  try {
    if (method.kind === 'unary') {
      await client.unary(method, request as never);
      return undefined;
    }
    const call = client.stream(method, { deadlineMs: 5_000 });
    call.send(request);
    for await (const answer of call.responses()) {
      call.cancel();
      const { canceled, cancelReason } = answer as { canceled?: boolean; cancelReason?: string };
      return canceled ? { code: -1, message: cancelReason ?? '' } : undefined;
    }
    return undefined;
  } catch (error) {
    if (!HoldfastError.is(error)) throw error;
    const status = attachedStatus(error);
    if (!status) throw error;
    return { code: status.code, message: status.message };
  }
}

/** Makes a call through the JSON gateway. Returns the error if it was refused, or undefined. */
export async function refusedJson(
  fixture: ServerFixture,
  path: string,
  method: Method,
  request: object,
  token?: string,
): Promise<Denial | undefined> {
  const headers = token === undefined ? {} : { authorization: token };
  const response = await fixture.json(path, toJson(method.request, request), headers);
  // For a stream, the first line contains the result.
  const reader = response.body!.getReader();
  const first = text((await reader.read()).value ?? new Uint8Array(0));
  await reader.cancel();
  const answer = JSON.parse(first.split('\n')[0]!) as {
    code?: number;
    message?: string;
    error?: string | { message: string; grpc_code: number };
    result?: { canceled?: boolean; cancel_reason?: string };
  };
  if (answer.result?.canceled) return { code: -1, message: answer.result.cancel_reason ?? '' };
  if (response.status !== 200) return { code: answer.code ?? 0, message: answer.message ?? '' };
  if (typeof answer.error === 'object') return { code: answer.error.grpc_code, ...answer.error };
  return undefined;
}
