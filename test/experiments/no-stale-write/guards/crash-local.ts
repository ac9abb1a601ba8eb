/**
 * Makes one fenced write through each guard that stores its high-water marks locally, with named
 * steps where a crash can be simulated. The directory's `data` file holds the latest write's token.
 *
 * When run as a program, it makes the write and kills itself at the given step.
 */

import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { type AddressInfo, createConnection } from 'node:net';
import { Duplex } from 'node:stream';
import { pathToFileURL } from 'node:url';
import { markOf } from '#support/marks.ts';
import { guardCache } from '../../../../packages/holdfast/src/guard/cache/index.ts';
import { guardFiles } from '../../../../packages/holdfast/src/guard/file/index.ts';
import { guardHttp, problemOf } from '../../../../packages/holdfast/src/guard/http/index.ts';
import { rejectionOf } from '../../../../packages/holdfast/src/guard/http/problems.ts';
import { FileMarks } from '../../../../packages/holdfast/src/guard/marks/mark-store.ts';
import { guardStream } from '../../../../packages/holdfast/src/guard/stream/index.ts';
import { HoldfastError } from '../../../../packages/holdfast/src/model/errors.ts';

const held = (token: number) => ({ lock: 'r', token });

type Step = (name: string) => void;

export interface LocalGuard {
  readonly steps: readonly string[];
  write(directory: string, token: number, step: Step): Promise<void>;
  mark(directory: string): Promise<number>;
}

/**
 * Uses the obvious but wrong order: check the token, write, and only then advance the high-water
 * mark.
 */
export const naive: LocalGuard = {
  steps: ['compared', 'effect', 'marked'],
  write: async (directory, token, step) => {
    const marks = FileMarks.open(`${directory}/marks`);
    try {
      const { token: mark } = await marks.mark('r');
      if (token < mark)
        throw new HoldfastError(
          'stale-token',
          `Stale fencing token ${token}: this resource has already seen token ${mark}`,
        );
      step('compared');
      effect(directory, token);
      step('effect');
      const claim = { resource: 'r', token, holder: undefined };
      await marks.raise(claim, 'reusable', 0);
      step('marked');
    } finally {
      await marks.close();
    }
  },
  mark: storedMark,
};

export const LOCAL: Readonly<Record<string, LocalGuard>> = {
  file: {
    steps: ['staged', 'marked', 'applying', 'applied', 'cleared'],
    write: async (directory, token, step) => {
      const onStep = (name: string): void => step(name);
      const fenced = await guardFiles(directory, { lock: 'r', onStep });
      try {
        await fenced.withFence(held(token), (dir) => dir.write('data', String(token)));
      } finally {
        await fenced.close();
      }
    },
    mark: async (directory) => {
      const fenced = await guardFiles(directory, { lock: 'r' });
      const mark = await markOf(fenced.fence);
      await fenced.close();
      return mark;
    },
  },

  http: {
    steps: ['marked', 'effect', 'answered'],
    write: async (directory, token, step) => {
      const marks = `${directory}/marks`;
      const guard = await guardHttp(marks, { onAccept: () => step('marked') });
      const server = createServer(async (request, response) => {
        try {
          await guard.withFence(
            request,
            async () => {
              effect(directory, token);
              step('effect');
            },
            { resource: 'r' },
          );
          response.end();
        } catch (error) {
          const { status, headers, body } = problemOf(error);
          response.writeHead(status, headers).end(body);
        }
      }).listen(0, '127.0.0.1');
      await once(server, 'listening');
      try {
        const { port } = server.address() as AddressInfo;
        const headers = { 'holdfast-token': String(token) };
        const response = await fetch(`http://127.0.0.1:${port}`, { method: 'POST', headers });
        const rejection = rejectionOf(response.status, await response.text());
        if (rejection) throw rejection;
        step('answered');
      } finally {
        server.closeAllConnections();
        server.close();
        await guard.close();
      }
    },
    mark: storedMark,
  },

  stream: {
    steps: ['marked', 'effect', 'answered'],
    write: async (directory, token, step) => {
      const marks = `${directory}/marks`;
      const device = new Duplex({
        read: () => {},
        write: (_chunk, _encoding, taken) => {
          effect(directory, token);
          step('effect');
          taken();
          device.push('done\n');
        },
      });
      const onAccept = (): void => step('marked');
      const guard = await guardStream(device, { marks, resource: 'r', delimiter: 10, onAccept });
      guard.server.listen(0, '127.0.0.1');
      await once(guard.server, 'listening');
      try {
        const { port } = guard.server.address() as AddressInfo;
        const socket = createConnection(port, '127.0.0.1');
        socket.write(`holdfast ${token}\nwrite\n`);
        let received = '';
        for await (const chunk of socket) {
          received += chunk;
          if (received.includes('done')) break;
        }
        if (received.startsWith('stale')) throw new HoldfastError('stale-token', received);
        step('answered');
      } finally {
        await guard.close();
      }
    },
    mark: storedMark,
  },

  cache: {
    steps: ['marked', 'effect', 'answered'],
    write: async (directory, token, step) => {
      const marks = `${directory}/marks`;
      const cache = createServer((_request, response) => {
        // Respond like an empty cache, so that every purge the guard accepts is confirmed.
        response.writeHead(404, { 'cache-control': 'no-store' }).end();
      }).listen(0, '127.0.0.1');
      await once(cache, 'listening');
      const url = `http://127.0.0.1:${(cache.address() as AddressInfo).port}`;
      const purge = async (): Promise<void> => {
        step('marked');
        effect(directory, token);
        step('effect');
      };
      const agent = await guardCache(url, { marks, lock: 'r', caches: [{ url, purge }] });
      try {
        await agent.purge(held(token), '/r');
        step('answered');
      } finally {
        cache.closeAllConnections();
        cache.close();
        await agent.close();
      }
    },
    mark: (directory) => storedMark(directory, '/r'),
  },
};

function effect(directory: string, token: number): void {
  writeFileSync(`${directory}/data`, String(token));
}

async function storedMark(directory: string, resource = 'r'): Promise<number> {
  const marks = FileMarks.open(`${directory}/marks`);
  const { token } = await marks.mark(resource);
  await marks.close();
  return token;
}

if (import.meta.url === pathToFileURL(process.argv[1] ?? '').href) {
  const [, , guard = '', directory = '', token = '', at = ''] = process.argv;
  const chosen = guard === 'naive' ? naive : LOCAL[guard]!;
  await chosen.write(directory, Number(token), (name) => {
    if (name === at) process.kill(process.pid, 'SIGKILL');
  });
  // The process should have been killed before this line.
  process.exit(3);
}
