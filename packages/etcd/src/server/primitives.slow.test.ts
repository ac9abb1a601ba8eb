/**
 * Runs the primitive suite through our own client and server. The server uses the real clock, so
 * the cases run concurrently to overlap the time they spend waiting for leases.
 */

import { afterAll, beforeAll, describe, it } from 'vitest';
import { primitiveCases } from '../../../../test/suites/primitives/cases.ts';
import { advanceRealTime } from '../../../../test/suites/primitives/real-time.ts';
import { runPrimitiveCase } from '../../../../test/suites/primitives/run.ts';
import type { Fixture, OpenFixture } from '../../../../test/suites/primitives/world.ts';
import type { Backend } from '../../../holdfast/src/backend/contract.ts';
import { systemClock } from '../../../holdfast/src/base/node/system.ts';
import { open as openEtcd } from '../backend/open.ts';
import type { Kv } from '../kv/contract.ts';
import { openMemoryKv } from '../kv/memory/kv.ts';
import { AuthService } from '../wire/messages/methods.ts';
import { GrpcClient } from '../wire/net/client/grpc-client.ts';
import { serve } from './serve.ts';

/** Long enough that a busy machine still renews in time. */
const TTL_MS = 3_000;
let fixtures = 0;

interface Served {
  readonly url: string;
  stop(): Promise<void>;
}

async function served(behind: Kv): Promise<Served & { readonly port: number }> {
  const server = await serve({ kv: behind, listen: { port: 0 } });
  const stop = async (): Promise<void> => {
    await server.close();
    await behind.close();
  };
  return { url: `etcd://127.0.0.1:${server.port}`, port: server.port, stop };
}

async function open(): Promise<Served> {
  return served(await openMemoryKv());
}

/** Turns access control on, and connects as a user of a tenant with a key space of its own. */
async function openForTenant(): Promise<Served> {
  const { port, stop } = await served(await openMemoryKv());
  const client = new GrpcClient({ port });
  for (const name of ['root', 'acme/ann']) {
    await client.unary(AuthService.UserAdd, { name, password: 'pw' });
    await client.unary(AuthService.UserGrantRole, { user: name, role: 'root' });
  }
  await client.unary(AuthService.AuthEnable, {});
  client.destroy();
  return { url: `etcd://acme%2Fann:pw@127.0.0.1:${port}`, stop };
}

interface Suite {
  readonly name: string;
  readonly open: () => Promise<Served>;
  /** Cases share one client engine, because one login for each would spend its time on hashing. */
  readonly oneBackend?: boolean;
  /** Groups that this user has no permission for, with the reason. */
  readonly skip?: Readonly<Record<string, string>>;
}

/** Groups that need a dedicated server because they raise the epoch number. */
const ALONE: ReadonlySet<string> = new Set(['a restored backend']);

function register({ name, open, oneBackend = false, skip = {} }: Suite): void {
  // The cases wait for leases in real time, so they wait together.
  describe.concurrent(`primitives on ${name}`, () => {
    let shared: Served;
    let backend: Backend | undefined;
    beforeAll(async () => {
      shared = await open();
      if (oneBackend) backend = await openEtcd(shared.url);
    });
    afterAll(async () => {
      await backend?.close();
      await shared.stop();
    });

    const together: OpenFixture = async () => {
      if (backend) return fixtureOn(backend, async () => {});
      const own = await openEtcd(shared.url);
      return fixtureOn(own, () => own.close());
    };
    const alone: OpenFixture = async () => {
      const { url, stop } = await open();
      const own = await openEtcd(url);
      return fixtureOn(own, async () => {
        await own.close();
        await stop();
      });
    };
    for (const one of primitiveCases()) {
      const title = `${one.group}: ${one.name}`;
      const reason = skip[one.group];
      if (reason) it.skip(`${title} (${reason})`, () => {});
      else it(title, () => runPrimitiveCase(one, ALONE.has(one.group) ? alone : together));
    }
  });
}

function fixtureOn(backend: Backend, dispose: () => Promise<void>): Fixture {
  const namespace = `case-${++fixtures}/`;
  return {
    backend,
    clock: systemClock,
    namespace,
    ttlMs: TTL_MS,
    advance: advanceRealTime,
    dispose,
  };
}

register({ name: 'our server through the etcd backend', open });

describe.skipIf(!process.env.HOLDFAST_TEST_LONG)('(long: HOLDFAST_TEST_LONG=1)', () => {
  register({
    name: 'our server, by a user of a tenant',
    open: openForTenant,
    oneBackend: true,
    skip: { 'a restored backend': 'only an operator raises the epoch number' },
  });
});
