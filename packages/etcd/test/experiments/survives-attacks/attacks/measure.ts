/**
 * Runs each attack in turn, and checks that the server keeps its guarantees to a well-behaved
 * client.
 */
import { readFileSync } from 'node:fs';
import type { Context, Results } from '../../../../../../scripts/experiment.ts';
import { ask, startChild } from '../../../../../../test/experiments/support/child.ts';
import { utf8 } from '../../../../../holdfast/src/base/bytes.ts';
import { AuthService, KVService } from '../../../../src/wire/messages/methods.ts';
import { GrpcClient } from '../../../../src/wire/net/client/grpc-client.ts';
import type { Measurement } from './honest.ts';
import type { ServerSettings } from './server.ts';

export const MIB: number = 2 ** 20;
export const CLIENT_MEMORY_BYTES: number = 128 * MIB;
const KEYS = 20_000;
const KEYS_PER_WRITE = 100;
const VALUE = new Uint8Array(300).fill(0x76);
/** What docs/reference/server.md allows beside the data: three budgets, 512 connections, and three answers with all keys. */
const CLIENT_BYTES_MAX = 3 * CLIENT_MEMORY_BYTES + 512 * 200_000 + 3 * KEYS * (VALUE.length + 400);

export interface Scenario {
  readonly server: ServerSettings;
  /** The program of the attacker. */
  readonly attacker: 'stranger' | 'tenant';
  /** The control runs only this attack, over and over until it causes damage. */
  readonly control?: string;
}

export interface Outcome {
  readonly failures: number;
  readonly isMemoryExceeded: boolean;
  readonly hasHeld: boolean;
  readonly results: Results;
}

const USERS = { stranger: ['ann', 'eve'], tenant: ['acme/ann', 'evil/eve'] } as const;
const CONTROL_ROUNDS_MAX = 10;

export async function attack(context: Context, scenario: Scenario): Promise<Outcome> {
  const start = <T>(name: string, ...args: string[]) =>
    startChild<T>(context, new URL(`./${name}.ts`, import.meta.url), args);
  const [server, port] = await start<number>('server', JSON.stringify(scenario.server));
  const [honestToken, attackerToken] = await addUsers(port, USERS[scenario.attacker]);
  await fill(port, attackerToken!);
  const [honest] = await start('honest', String(port), honestToken!);
  const [attacker, attacks] = await start<string[]>(
    scenario.attacker,
    String(port),
    attackerToken!,
  );
  const boundBytes = peakBytes(server.pid!) + (scenario.server.quotaBytes ?? 0) + CLIENT_BYTES_MAX;
  const measured: Measurement[] = [];
  const names = scenario.control
    ? Array(CONTROL_ROUNDS_MAX).fill(scenario.control)
    : ['none', ...attacks];
  for (const [at, name] of names.entries()) {
    const measuring = ask<Measurement>(honest, context.long ? '20000' : '3000');
    if (name !== names[at - 1]) await ask(attacker, name);
    measured.push(await measuring);
    context.log(
      `${name}: ${format(measured[at]!)}; ${Math.round(peakBytes(server.pid!) / MIB)} MiB`,
    );
    if (scenario.control && !judge(measured, peakBytes(server.pid!), boundBytes).hasHeld) break;
  }
  const outcome = judge(measured, peakBytes(server.pid!), boundBytes);
  for (const child of [attacker, honest, server]) child.disconnect();
  return outcome;
}

function judge(measured: readonly Measurement[], memoryBytes: number, boundBytes: number): Outcome {
  const failures = measured.flatMap((one) => one.failures).length;
  const leasesEnded = measured.filter((one) => one.hasLeaseEnded).length;
  const isMemoryExceeded = memoryBytes > boundBytes;
  return {
    failures,
    isMemoryExceeded,
    hasHeld: failures === 0 && leasesEnded === 0 && !isMemoryExceeded,
    results: {
      'honest requests': measured.reduce((sum, one) => sum + one.requests, 0),
      'of which failed': failures,
      'renewed leases that ended': leasesEnded,
      'worst honest p99, ms': Math.round(
        Math.max(...measured.flatMap((one) => Object.values(one.p99Ms))),
      ),
      'most resident memory, MiB': Math.round(memoryBytes / MIB),
      'its bound, MiB': Math.round(boundBytes / MIB),
    },
  };
}

function format({ p99Ms, failures }: Measurement): string {
  const times = Object.entries(p99Ms).map(([kind, ms]) => `${kind} ${Math.round(ms)}`);
  return [`p99 ms of ${times.join(', ')}`, ...new Set(failures)].join('; failed ');
}

function peakBytes(pid: number): number {
  return Number(/^VmHWM:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))![1]) * 1_024;
}

/** Turns access control on, and returns the tokens of the users. The root role of a tenant covers only that tenant. */
async function addUsers(port: number, names: readonly string[]): Promise<string[]> {
  const client = new GrpcClient({ port });
  const password = 'a-long-password';
  for (const name of ['root', ...names]) {
    await client.unary(AuthService.UserAdd, { name, password });
    await client.unary(AuthService.UserGrantRole, { user: name, role: 'root' });
  }
  await client.unary(AuthService.AuthEnable, {});
  const logIn = (name: string) => client.unary(AuthService.Authenticate, { name, password });
  const logins = await Promise.all(names.map(logIn));
  client.destroy();
  return logins.map(({ token }) => token);
}

/** Stores the keys that the attacker reads. */
async function fill(port: number, token: string): Promise<void> {
  const client = new GrpcClient({ port, metadata: [['token', token]] });
  for (let at = 0; at < KEYS; at += KEYS_PER_WRITE) {
    const success = Array.from({ length: KEYS_PER_WRITE }, (_, i) => ({
      requestPut: { key: utf8(`key/${at + i}`), value: VALUE },
    }));
    await client.unary(KVService.Txn, { success });
  }
  client.destroy();
}
