/** Sealed tokens, with the server, the guard and the operator's commands as processes. */

import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import * as processes from '../../../../../test/support/servers/holdfast.ts';
import { connect } from '../../client/client.ts';
import type { SealedToken } from '../../model/seal.ts';

// Processes start slowly on a busy machine.
vi.setConfig({ testTimeout: 180_000 });

let directory: string;
let service: Server;
let children: ChildProcess[];

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-seals-'));
  children = [];
  service = createServer((_request, response) => response.end('done'));
  await new Promise<void>((resolve) => service.listen(0, '127.0.0.1', resolve));
});

afterEach(() => {
  for (const child of children) child.kill('SIGKILL');
  service.close();
  service.closeAllConnections();
  rmSync(directory, { recursive: true, force: true });
});

async function server(): Promise<processes.Serving> {
  const run = await processes.serving(['--store', `file:${join(directory, 'data')}`]);
  children.push(run.child);
  return run;
}

interface Started {
  readonly done: Promise<{ readonly code: number | null; readonly out: string }>;
  /** Waits until the output matches the pattern. */
  said(pattern: RegExp): Promise<RegExpExecArray>;
}

function start(...args: string[]): Started {
  const child = spawn(process.execPath, [processes.MAIN, ...args], {
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  children.push(child);
  let out = '';
  const hear = (chunk: Buffer): void => {
    out += chunk.toString();
  };
  child.stdout.on('data', hear);
  child.stderr.on('data', hear);
  const done = once(child, 'close').then(([code]) => ({ code: code as number | null, out }));
  return {
    done,
    async said(pattern) {
      for (;;) {
        const found = pattern.exec(out);
        if (found) return found;
        if (child.exitCode !== null) throw new Error(out);
        await Promise.race([once(child.stdout, 'data'), done]);
      }
    },
  };
}

const ran = (...args: string[]): Started['done'] => start(...args).done;

let guards = 0;

/** Starts a guard that requires seals, and returns a function that sends it a token. */
async function guarded(keys: string): Promise<(token: string) => Promise<number>> {
  const upstream = `http://127.0.0.1:${(service.address() as AddressInfo).port}`;
  const marks = join(directory, `marks-${guards++}`);
  const places = ['--upstream', upstream, '--marks', marks, '--resource', 'orders/42'];
  const guard = start('guard', 'http', ...places, '--seal-keys', keys);
  const [, port] = await guard.said(/guarding on 127\.0\.0\.1:(\d+)/);
  return async (token) => {
    const headers = { 'holdfast-token': token };
    return (await fetch(`http://127.0.0.1:${port}/x`, { method: 'POST', headers })).status;
  };
}

async function sealedBy(port: number): Promise<SealedToken> {
  await using hf = await connect(`etcd://127.0.0.1:${port}`, { ttl: '60s' });
  return await hf.lock('orders/42').run((grant) => grant.sealedToken());
}

describe('holdfast guard --seal-keys', () => {
  test('admits only tokens that the server has sealed, with fetched and with saved keys', async () => {
    const { port } = await server();
    const sealed = await sealedBy(port);
    const saved = join(directory, 'keys.json');
    const url = `http://127.0.0.1:${port}`;
    expect(await ran('server', 'seal-keys', '--from', url, '--save', saved)).toMatchObject({
      code: 0,
    });
    expect(readFileSync(saved, 'utf8')).not.toContain('"d"');
    for (const keys of [url, saved]) {
      const post = await guarded(keys);
      expect([await post(String(2 ** 52)), await post(String(sealed.token))]).toEqual([403, 403]);
      expect(await post(sealed.seal)).toBe(200);
    }
  });

  test('reports invalid arguments', async () => {
    const upstream = ['--upstream', 'http://127.0.0.1:1', '--marks', join(directory, 'm')];
    const refused = async (...args: string[]): Promise<string> =>
      (await ran('guard', 'http', ...upstream, ...args)).out;
    expect(await refused('--seal-keys', 'http://10.0.0.1:2379')).toContain('could be forged');
    expect(await refused('--seal-keys', join(directory, 'nothing'))).toContain('cannot read');
    expect(await refused('--seal-keys', 'http://127.0.0.1:1')).toContain("authority's keys");
    expect(await refused('--skew', 'x')).toContain('--skew');
    expect(await refused('--tenant', 'acme')).toContain('no effect without --seal-keys');
  });
});

describe('the keys of a server', () => {
  test('are kept after a restart, rotate on demand, and can be discarded', async () => {
    const first = await server();
    const before = await sealedBy(first.port);
    first.child.kill('SIGKILL');
    await first.ended;
    const { port } = await server();
    const [url, at] = [`http://127.0.0.1:${port}`, `etcd://127.0.0.1:${port}`];
    const keyOf = ({ seal }: SealedToken): string => seal.split('.')[1]!;
    expect(keyOf(await sealedBy(port))).toBe(keyOf(before));
    const rotated = await ran('server', 'seal-keys', 'rotate', '--server', at);
    expect(rotated).toMatchObject({ code: 0, out: expect.stringContaining('signs from now on') });
    const after = await sealedBy(port);
    expect(rotated.out).toContain(keyOf(after));
    expect(keyOf(after)).not.toBe(keyOf(before));
    expect((await ran('server', 'seal-keys', '--from', url)).out).toContain(keyOf(before));
    await ran('server', 'seal-keys', 'rotate', '--server', at, '--discard');
    expect((await ran('server', 'seal-keys', '--from', url)).out).not.toContain(keyOf(after));
  });
});
