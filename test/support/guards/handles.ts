/** Guard suite subjects whose callbacks get a handle instead of a transaction. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { Redis } from 'ioredis';
import {
  type CertifiedFiles,
  guardMetadata,
} from '../../../packages/byzantine/src/metadata/guard.ts';
import { LogSequencer } from '../../../packages/byzantine/src/metadata/sequencer.ts';
import { generateSecretKey, parseSecretKey } from '../../../packages/byzantine/src/note.ts';
import { type Files, guardFiles } from '../../../packages/holdfast/src/guard/file/index.ts';
import { guardObjects, type Objects } from '../../../packages/holdfast/src/guard/object/index.ts';
import { guardRedis, type RedisHandle } from '../../../packages/holdfast/src/guard/redis/index.ts';
import {
  guardResource,
  type MarkCheck,
  type ResourceScope,
} from '../../../packages/holdfast/src/guard/resource/guard.ts';
import type { GuardSubject } from '../../../packages/holdfast/src/testing/guard/subject.ts';
import { temporaryDirectory } from '../directory.ts';
import { filesLine } from '../metadata.ts';
import { ObjectServer } from '../servers/object-server.ts';
import { startLocalGroup } from '../witnesses.ts';

const rollback = 'each call on the handle takes effect immediately';

export const fileSubject: GuardSubject<Files> = {
  lacks: { rollback },
  async create() {
    const directory = temporaryDirectory();
    return {
      open: (options) => guardFiles(directory, options),
      read: async (files, name) => (await files.read(name))?.toString(),
      write: (files, name, value) => files.write(name, value),
    };
  },
};

export const objectSubject: GuardSubject<Objects> = {
  lacks: { rollback },
  async create() {
    const server = await ObjectServer.start();
    return {
      open: (options) => guardObjects({ url: server.url }, options),
      read: async (objects, name) => (await objects.read(name))?.toString(),
      write: (objects, name, value) => objects.write(name, value),
      close: () => server.close(),
    };
  },
};

export function redisSubject(url: () => string): GuardSubject<RedisHandle> {
  return {
    lacks: { rollback },
    async create() {
      const client = new Redis(url());
      await client.flushall();
      return {
        open: (options) => guardRedis(client, options),
        read: async (redis, name) => (await redis.run([['GET', name]]))[0]?.toString(),
        write: (redis, name, value) => redis.run([['SET', name, value]]),
        close: () => client.quit(),
      };
    },
  };
}

/**
 * A subject for the metadata log. The log only stores sizes and hashes, so each value is encoded as
 * a file size.
 */
export const metadataSubject: GuardSubject<CertifiedFiles> = {
  lacks: {
    rollback,
    multiLock: 'witnesses certify one name at a time',
    grantData: 'only a holder with the key of its certificate can sign a commit',
    reports: 'the witnesses decide, and not the guard',
  },
  async create() {
    const key = parseSecretKey(generateSecretKey('example.com/orders'));
    const group = await startLocalGroup({ lines: (own) => [filesLine(key, own)] });
    const witnesses = group.open('alice');
    const values: (string | undefined)[] = [undefined];
    let sequencer: LogSequencer | undefined;
    return {
      open({ locks }) {
        sequencer ??= new LogSequencer(locks, witnesses, key);
        return guardMetadata(sequencer, { locks, witnesses });
      },
      async acquire(locks, lock) {
        const grant = await locks.acquire(lock, { witnesses });
        await grant.release();
        // Pretend that the released grant is still live, so that its holder keeps signing and the
        // log has to reject it.
        Object.defineProperty(grant.certification, 'isLive', { value: true });
        return grant;
      },
      read: async (files, name) => values[(await files.stat(name))?.sizeBytes ?? 0],
      write: (files, name, value) => files.record(name, 'x'.repeat(values.push(value) - 1)),
      close: async () => group[Symbol.asyncDispose](),
    };
  },
};

/** A subject for an in-memory store that's built on `guardResource`. */
export function resourceSubject(fault?: 'unchecked writes'): GuardSubject<ResourceScope> {
  return {
    lacks: { rollback },
    async create() {
      const store = new Map<string, string>();
      const step = async <T>(marks: readonly MarkCheck[], effect: () => T): Promise<T> => {
        await nextTurn();
        for (const { key, raise } of marks) store.set(key, raise(store.get(key)));
        return effect();
      };
      const fence = (marks: readonly MarkCheck[]) => step(marks, () => {});
      return {
        open: async (options) =>
          guardResource({ name: 'map', fence, createHandle: (scope) => scope }, options),
        read: (scope, name) => scope.read((marks) => step(marks, () => store.get(name))),
        write: (scope, name, value) =>
          scope.write((marks) => step(fault ? [] : marks, () => store.set(name, value))),
      };
    },
  };
}

/**
 * A deliberately broken store, which awaits `gap` between checking the high-water mark and writing.
 */
export function tornSubject(
  fault: 'writes after it has raised the mark' | 'has no compare-and-swap',
  gap: () => Promise<unknown>,
): GuardSubject<ResourceScope> {
  return {
    lacks: { rollback },
    async create() {
      const stored: Record<string, { mark?: string; value?: string }> = {};
      const step = async ([check]: readonly MarkCheck[], changes?: { value: string }) => {
        const { key, raise } = check!;
        const raised = { ...stored[key], mark: raise(stored[key]?.mark) };
        if (fault === 'has no compare-and-swap') {
          await gap();
          stored[key] = raised;
        } else {
          stored[key] = raised;
          if (changes) await gap();
        }
        stored[key] = { ...stored[key], ...changes };
        return stored[key].value;
      };
      const fence = async (marks: readonly MarkCheck[]) => void (await step(marks));
      return {
        open: async (options) =>
          guardResource({ name: 'torn', fence, createHandle: (scope) => scope }, options),
        read: (scope) => scope.read(step),
        write: (scope, _, value) => scope.write((marks) => step(marks, { value })),
      };
    },
  };
}
