/**
 * Checks on real servers that tokens keep increasing from one store to the next, and that all tools
 * agree on them.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { printed, runCommand } from '#support/commands.ts';
import { installed } from '#support/servers/daemon.ts';
import { startEtcd } from '#support/servers/etcd.ts';
import { postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import type { Backend } from '../../packages/holdfast/src/backend/contract.ts';
import { copy } from '../../packages/holdfast/src/backend/copy.ts';
import { openBackend } from '../../packages/holdfast/src/backend/open.ts';
import { command as ls } from '../../packages/holdfast/src/cli/locks/ls.ts';
import { command as token } from '../../packages/holdfast/src/cli/locks/token.ts';
import { command as advance } from '../../packages/holdfast/src/cli/store/advance.ts';
import { connect } from '../../packages/holdfast/src/client/client.ts';
import { tokenByClock } from '../../packages/holdfast/src/model/new-epoch.ts';
import type { Token } from '../../packages/holdfast/src/model/token.ts';

const URLS = {
  memory: async () => 'memory:',
  async directory() {
    const path = mkdtempSync(join(tmpdir(), 'holdfast-tokens-'));
    onTestFinished(() => rmSync(path, { recursive: true, force: true }));
    return path;
  },
  async postgres() {
    const server = await startPostgres();
    onTestFinished(() => server.stop());
    return server.url;
  },
  async etcd() {
    const server = await startEtcd();
    onTestFinished(() => server.stop());
    return `etcd://127.0.0.1:${server.port}`;
  },
};

async function open(url: string): Promise<Backend> {
  const backend = await openBackend(url);
  onTestFinished(() => backend.close());
  return backend;
}

/** Returns one token from each primitive that computes its tokens differently. */
async function tokensOf(backend: Backend): Promise<Token[]> {
  await using locks = await connect(backend);
  const grants = [
    await locks.unique('once').claim('me'),
    ...(await locks.ownedLocks.acquire('lock', { owner: 'me', ttl: '1m' })),
    await locks.semaphore('semaphore', 1).acquire(),
    await locks.group('group').join({ value: 'me' }),
  ];
  await locks.ownedLocks.release('lock', { owner: 'me' });
  return grants.map((grant) => grant.token);
}

describe.skipIf(!installed('etcd', ...postgresCommands))('with real servers', () => {
  test.each(['directory', 'postgres'] as const)(
    "a new store's tokens start above a value derived from the clock: %s",
    async (kind) => {
      const byClock = tokenByClock(Date.now());
      expect(Math.min(...(await tokensOf(await open(await URLS[kind]()))))).toBeGreaterThan(
        byClock,
      );
    },
  );

  test("tokens keep increasing after a copy between any two backends, even if they're ahead of the clock", async () => {
    const backends: Backend[] = [];
    for (const create of Object.values(URLS)) backends.push(await open(await create()));
    let highest = 2 ** 47;
    for (const from of backends) {
      for (const to of backends.filter((other) => other !== from)) {
        await from.beginEpoch({
          after: (await from.status()).epoch,
          above: highest + 1_000_000,
        });
        const before = await tokensOf(from);
        await copy(from, to, { intoNonEmpty: true });
        const after = await tokensOf(to);
        expect(Math.min(...after)).toBeGreaterThan(Math.max(...before));
        highest = Math.max(...after);
      }
    }
  }, 120_000);

  test('the CLI and the library report the same token for a lock taken by another etcd client', async () => {
    const url = await URLS.etcd();
    const { above } = JSON.parse((await runCommand(advance, ['--url', url, '--json'])).out);
    const post = async (path: string, body: object) => {
      const request = { method: 'POST', body: JSON.stringify(body) };
      return JSON.parse(
        await (await fetch(`${url.replace('etcd', 'http')}/v3/${path}`, request)).text(),
      );
    };
    const read = async (key: string) => (await post('kv/range', { key })).kvs[0];
    const { ID: lease } = await post('lease/grant', { TTL: 60 });
    const { key } = await post('lock/lock', { name: btoa('py/1'), lease });
    // The token is the key's creation revision, plus the offset that `advance` stored.
    const [, offset] = atob((await read(btoa('.holdfast/epoch'))).value).split(' ');
    const expected = Number((await read(key)).create_revision) + Number(offset);
    expect(expected).toBeGreaterThan(above);
    expect(await runCommand(token, ['py/1', '--url', url])).toEqual(printed(`${expected}\n`));
    expect((await runCommand(ls, ['--url', url])).out).toContain(` ${expected} `);
    await using locks = await connect(url);
    expect((await locks.inspect('py/1')).holder?.token).toBe(expected);
  });
});
