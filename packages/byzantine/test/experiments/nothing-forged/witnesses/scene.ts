/** The system under attack: lock holders on a Byzantine backend, plus the file and HTTP guards. */
import { existsSync, mkdtempSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { listen } from '#support/listening.ts';
import type { LeaseDraft, WitnessProcesses } from '#support/servers/witnesses.ts';
import type { Context } from '../../../../../../scripts/experiment.ts';
import { openMemoryBackend } from '../../../../../holdfast/src/backend/memory.ts';
import { seededRandom } from '../../../../../holdfast/src/base/random.ts';
import { connect, type LockClient } from '../../../../../holdfast/src/client/client.ts';
import type { Grant } from '../../../../../holdfast/src/client/grant.ts';
import type { Lockable } from '../../../../../holdfast/src/client/primitives/lockable.ts';
import { guardFiles } from '../../../../../holdfast/src/guard/file/index.ts';
import type { PresentedGrant } from '../../../../../holdfast/src/guard/grants/presented-grant.ts';
import {
  guardedService,
  guardHttp,
  problemOf,
} from '../../../../../holdfast/src/guard/http/index.ts';
import type {
  Certification,
  LeaseClaims,
  Witnesses,
} from '../../../../../holdfast/src/model/certification.ts';
import { HoldfastError } from '../../../../../holdfast/src/model/errors.ts';
import { Adversary } from './adversary.ts';

export interface Scene {
  readonly group: WitnessProcesses;
  readonly adversary: Adversary;
  readonly guards: Guards;
  lock(
    holder: 'alice' | 'bob',
    name: string,
    ttlMs?: number,
  ): Pick<Lockable<Grant>, 'acquire' | 'tryAcquire'>;
}

/**
 * The guarded resources. Each method returns how many writes actually reached a resource,
 * regardless of how its guard responded.
 */
interface Guards {
  /**
   * Two HTTP services with separate high-water marks. Each path starts with the name of its lock.
   */
  readonly origins: readonly [string, string];
  /** The requests that the services have executed, in the format of `describeRequest`. */
  readonly effects: readonly string[];
  writeFile(grant: NamedGrant): Promise<number>;
  writeHttp(grant: NamedGrant): Promise<number>;
  writeBoth(grant: NamedGrant): Promise<number>;
  writeUnsigned(claims: LeaseClaims, certificate: string): Promise<number>;
}

type NamedGrant = PresentedGrant & { readonly name: string };

export interface HttpRequest {
  readonly origin: string;
  readonly method: string;
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string;
}

export function describeRequest({ origin, method, path, headers, body }: HttpRequest): string {
  return `${method} ${origin}${path} ${headers['content-type']} ${headers['x-account']} ${body}`;
}

export async function openScene(
  context: Context,
  group: WitnessProcesses,
  liars: number,
): Promise<Scene> {
  const adversary = new Adversary(group, liars, seededRandom(context.seed));
  // Each holder gets a separate backend, so both can acquire any lock and get the same tokens.
  const openClient = async (): Promise<LockClient> => {
    const locks = await connect(openMemoryBackend(), { log: () => {} });
    context.cleanup(() => locks.close());
    return locks;
  };
  const clients = { alice: await openClient(), bob: await openClient() };
  return {
    group,
    adversary,
    guards: await openGuards(context, group.open()),
    lock(holder, name, ttl = 30_000) {
      const options = { ttl, witnesses: group.open(holder, { fetch: adversary.fetch }) };
      return {
        acquire: (more) => clients[holder].acquire(name, { ...options, ...more }),
        tryAcquire: () => clients[holder].tryAcquire(name, options),
      };
    },
  };
}

/** Creates a fake grant that claims to be held, and signs with the given draft's key. */
export function imitateGrant(
  { claims, sign }: Pick<LeaseDraft, 'claims' | 'sign'>,
  certificate: string,
): NamedGrant {
  const { lock, token, key, group } = claims;
  const backendId = `witnesses-${group}`;
  const certification: Certification = {
    token,
    key,
    backendId,
    certificate,
    isLive: true,
    ended: new AbortController().signal,
    sign,
    release: async () => {},
  };
  const grant = {
    name: lock,
    lock,
    token,
    sessionId: key,
    backendId,
    certification,
    ensureHeld: () => {},
  };
  return grant;
}

async function openGuards(context: Context, witnesses: Witnesses): Promise<Guards> {
  const effects: string[] = [];
  const origins = [
    await startService(context, witnesses, effects),
    await startService(context, witnesses, effects),
  ] as const;
  const service = await guardedService(origins[0], { witnesses });
  const root = mkdtempSync(join(context.scratch, 'files-'));
  let serial = 0;
  const writeFile = async (lock: string, grant: PresentedGrant): Promise<number> => {
    const name = `${++serial}`;
    await using files = await guardFiles(join(root, lock), { lock, witnesses });
    await files.withFence(grant, (directory) => directory.write(name, 'x')).catch(ignoreRejection);
    return Number(existsSync(join(root, lock, name)));
  };
  const countEffects = async (send: (init: RequestInit) => Promise<Response>): Promise<number> => {
    const body = `write ${++serial}`;
    await send({ method: 'PUT', body }).then((response) => response.text(), ignoreRejection);
    return effects.filter((one) => one.endsWith(body)).length;
  };
  const writeHttp = (grant: NamedGrant) =>
    countEffects((init) => service.withFence(grant, (send) => send(`/${grant.name}`, init)));
  return {
    origins,
    effects,
    writeHttp,
    writeFile: (grant) => writeFile(grant.name, grant),
    writeBoth: async (grant) => (await writeFile(grant.name, grant)) + (await writeHttp(grant)),
    async writeUnsigned({ lock, token, key }, certificate) {
      const data = JSON.stringify({
        lock,
        token,
        sessionId: key,
        backendId: witnesses.backendId,
      });
      let writes = 0;
      for (const text of [certificate, data, `${token}`]) {
        writes += await writeFile(lock, text);
        writes += await countEffects((init) =>
          fetch(`${origins[0]}/${lock}`, { ...init, headers: { 'holdfast-token': text } }),
        );
      }
      return writes;
    },
  };
}

async function startService(
  context: Context,
  witnesses: Witnesses,
  effects: string[],
): Promise<string> {
  const server = createServer();
  const origin = await listen(context, server);
  const guard = await guardHttp(mkdtempSync(join(context.scratch, 'marks-')), {
    witnesses,
    origin,
  });
  context.cleanup(() => guard.close());
  server.on('request', async (request, response) => {
    const { method = '', url: path = '' } = request;
    const headers = request.headers as Record<string, string>;
    try {
      await guard.withFence(
        request,
        async ({ body }) =>
          effects.push(
            describeRequest({ origin, method, path, headers, body: `${Buffer.from(body!)}` }),
          ),
        { resource: path.split(/[/?]/)[1]!, response },
      );
      response.end();
    } catch (error) {
      const problem = problemOf(error);
      response.writeHead(problem.status, problem.headers).end(problem.body);
    }
  });
  return origin;
}

function ignoreRejection(error: unknown): void {
  if (!HoldfastError.is(error)) throw error;
}
