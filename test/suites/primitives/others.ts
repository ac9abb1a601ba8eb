/**
 * Tests barriers, counters, stocks, groups, unique claims, views, transactions, cells, and new
 * epochs.
 */

import type { GroupEvent } from '../../../packages/holdfast/src/client/primitives/group.ts';
import { dropResponse, onMethod } from '../../../packages/holdfast/src/testing/verdicts.ts';
import { expectEqual, expectError, expectTrue } from '../expect.ts';
import { type FaultyConnection, type PrimitiveCase, trackSettlement, type World } from './world.ts';

export function otherCases(): readonly PrimitiveCase[] {
  return [
    ...BARRIERS.map((one) => ({ group: 'barrier', ...one })),
    ...COUNTERS.map((one) => ({ group: 'counter', ...one })),
    ...STOCKS.map((one) => ({ group: 'stock', ...one })),
    ...GROUPS.map((one) => ({ group: 'group', ...one })),
    ...DATA.map((one) => ({ group: 'unique claims, views, and transactions', ...one })),
    ...CELLS.map((one) => ({ group: 'compare-and-set', ...one })),
    ...EPOCHS.map((one) => ({ group: 'a restored backend', ...one })),
    ...REJECTIONS.map((one) => ({ group: 'rejections reported by guards', ...one })),
  ];
}

/** Drops the responses to the next `count` writes, without affecting any reads that come first. */
function loseWriteResponses(connection: FaultyConnection, count: number): void {
  for (let nth = 1; nth <= count; nth++)
    connection.inject(onMethod('apply', dropResponse(), connection.calls('apply') + nth));
}

async function beginEpoch({ fixture: { backend } }: World, above = 1): Promise<void> {
  await backend.beginEpoch({ after: (await backend.status()).epoch, above });
}

const BARRIERS = [
  {
    name: 'a barrier blocks all waiters until it is released',
    run: async (world: World) => {
      await world.client('one').barrier('b').wait();
      await world.client('one').barrier('b').hold();
      const waiting = ['x', 'y'].map((name) =>
        trackSettlement(world.client(name).barrier('b').wait()),
      );
      await world.advance(world.ttlMs / 2);
      expectEqual(
        waiting.map((one) => one.settled),
        [false, false],
      );
      await expectError(
        world.finish(
          world
            .client('z')
            .barrier('b')
            .wait({ waitTimeout: world.ttlMs / 4 }),
          'z',
        ),
        'deadline-exceeded',
      );
      await world.client('two').barrier('b').release();
      await world.until(() => waiting.every((one) => one.settled), 'the gate to open');
    },
  },
];

const COUNTERS = [
  {
    name: 'a counter includes concurrent additions from several processes and tasks',
    run: async (world: World) => {
      const clients = ['a', 'b', 'c'].map((name) => world.client(name));
      const pending = clients.flatMap((client) =>
        Array.from({ length: 10 }, () => client.counter('c').add(1)),
      );
      const values = await world.finish(Promise.all(pending), 'all additions', world.ttlMs * 50);
      expectEqual(new Set(values).size, 30);
      expectEqual(await clients[0]?.counter('c').get(), 30n);
    },
  },
  {
    name: 'an addition to a counter counts once even if its response is lost',
    run: async (world: World) => {
      const { client, connection } = world.connect('a');
      const counter = client.counter('c');
      await counter.add(10);
      for (const lost of [1, 2, 3]) {
        const before = await counter.get();
        loseWriteResponses(connection, lost);
        expectEqual(await world.finish(counter.add(5), 'the retry'), before + 5n);
        expectEqual(await counter.get(), before + 5n);
      }
      await counter.set(-3n);
      expectEqual(await counter.add(1), -2n);
    },
  },
];

const STOCKS = [
  {
    name: 'concurrent shares never exceed the stock, and unused units are returned',
    run: async (world: World) => {
      const stocks = ['a', 'b', 'c'].map((name) => world.client(name).stock('s'));
      await stocks[0]!.add(10);
      const sharing = Promise.all(stocks.map((stock) => stock.share(4)));
      const shares = await world.finish(sharing, 'the shares', world.ttlMs * 50);
      expectEqual(shares.map(({ left }) => left).sort(), [2, 4, 4]);
      for (const share of shares) expectTrue(share.take(2), 'two units are left');
      const [lost, ...others] = shares;
      for (const share of others) await stocks[1]!.release(share);
      await stocks[1]!.reclaim(lost!.id, ({ token }) => (token > lost!.token ? 2 : 0));
      expectEqual(await stocks[0]!.inspect(), { free: 4, shares: [] });
    },
  },
];

const GROUPS = [
  {
    name: 'members get events when others join, change, leave and fail',
    run: async (world: World) => {
      const events: [GroupEvent['type'], string][] = [];
      const controller = new AbortController();
      const watching = (async (): Promise<void> => {
        const group = world.client('watcher').group('g');
        for await (const { type, member } of group.events({ signal: controller.signal })) {
          events.push([type, member.value]);
        }
      })();
      const a = await world.client('a').group('g').join({ value: 'A' });
      const { client, connection } = world.connect('b');
      const b = await client.group('g').join({ value: 'B' });
      // Wait for each event before continuing, because an observer may skip a value that's replaced
      // quickly.
      await world.until(() => events.length === 2, 'both members');
      await a.update('A2');
      await world.until(() => events.length === 3, 'the changes');
      await a.leave();
      await world.until(() => events.length === 4, 'the leaving');
      connection.cut = true;
      await world.until(() => events.length === 5, 'the failure');
      expectEqual(b.held, false);
      expectEqual(
        events.map((event) => event.join(' ')),
        ['joined A', 'joined B', 'changed A2', 'left A2', 'failed B'],
      );
      expectEqual(await world.client('x').group('g').members(), []);
      controller.abort();
      await watching;
    },
  },
  {
    name: 'a member that closes its client is reported as left rather than failed',
    run: async (world: World) => {
      const member = world.client('a');
      await member.group('g').join();
      const events = world.client('watcher').group('g').events();
      expectEqual((await events.next()).value?.type, 'joined');
      await member.close();
      expectEqual((await events.next()).value?.type, 'left');
      await events.return();
    },
  },
];

const DATA = [
  {
    name: 'a unique claim belongs to its first claimant until it is released',
    run: async (world: World) => {
      const unique = world.client('a').unique('user/ada');
      const { token } = await unique.claim('ada-1');
      expectEqual((await world.client('b').unique('user/ada').claim('ada-1')).token, token);
      await expectError(world.client('b').unique('user/ada').claim('ada-2'), 'already-exists');
      expectEqual(await unique.release('ada-2'), false);
      expectEqual((await unique.owner())?.by, 'ada-1');
      expectEqual(await unique.release('ada-1'), true);
      expectTrue((await unique.claim('ada-2')).token > token, 'the token increased');
    },
  },
  {
    name: 'a view contains all keys below its prefix and follows every change',
    run: async (world: World) => {
      const writer = world.client('writer');
      const put = (key: string, value: string) => writer.cell(key).update(() => value);
      await put('v/a', '1');
      await put('w/other', 'x');
      const view = world.client().view('v/');
      await world.finish(view.ready(), 'the first reading');
      expectEqual(view.size, 1);
      await put('v/b', '2');
      await world.until(() => view.size === 2, 'the change');
      expectEqual(
        view.entries().map(({ value }) => value),
        ['1', '2'],
      );
      expectEqual(view.get('v/b')?.value, '2');
      await put('w/other', 'y');
      await world.finish(view.refresh(), 'a change elsewhere');
      expectEqual(view.size, 2);
      await view.close();
      await expectError(view.refresh(), 'closed');
    },
  },
  {
    name: 'a transaction function applies once, even if its response is lost',
    run: async (world: World) => {
      const { client, connection } = world.connect('a');
      const deposit = (amount: number) =>
        client.transact(async (transaction) => {
          const record = await transaction.get('account');
          transaction.put('account', String(Number(record?.value ?? 0) + amount));
        });
      await deposit(1);
      for (const lost of [1, 2]) {
        loseWriteResponses(connection, lost);
        await world.finish(deposit(10), 'the retry');
      }
      expectEqual((await client.cell('account').get())?.value, '21');
    },
  },
  {
    name: 'conflicting transaction functions are retried until all of them commit',
    run: async (world: World) => {
      const clients = ['a', 'b', 'c'].map((name) => world.client(name));
      const pending = clients.flatMap((client) =>
        Array.from({ length: 5 }, () =>
          client.transact(async (transaction) => {
            const record = await transaction.get('sum');
            transaction.put('sum', String(Number(record?.value ?? 0) + 1));
          }),
        ),
      );
      await world.finish(Promise.all(pending), 'all transactions', world.ttlMs * 100);
      expectEqual((await world.client().cell('sum').get())?.value, '15');
    },
  },
  {
    name: 'a transaction that requires a grant fails after the grant is released',
    run: async (world: World) => {
      const locks = world.client();
      const grant = await locks.acquire('a');
      const write = () =>
        locks.transact((transaction) => {
          transaction.require(grant);
          transaction.put('row', 'x');
        });
      await write();
      await grant.release();
      await expectError(write(), 'lock-lost');
    },
  },
];

const CELLS = [
  {
    name: 'changes a cell only if it still has the version that was read',
    run: async (world: World) => {
      const cell = world.client().cell('cell');
      expectEqual(await cell.get(), undefined);
      expectEqual(await cell.compareAndSet(1, 'a'), undefined);
      const first = (await cell.compareAndSet(0, 'a'))!;
      expectEqual(await cell.compareAndSet(0, 'b'), undefined);
      expectEqual(await cell.get(), { key: 'cell', value: 'a', version: first });
      const second = (await cell.compareAndSet(first, 'b'))!;
      expectTrue(second > first, 'a higher version');
      expectEqual(await cell.compareAndSet(first, 'c'), undefined);
      expectEqual(await cell.update((value) => `${value}c`), 'bc');
    },
  },
  {
    name: 'lets exactly one of several concurrent writers succeed',
    run: async (world: World) => {
      const names = ['a', 'b', 'c', 'd'];
      const cell = world.client().cell('cell');
      const read = (await cell.compareAndSet(0, 'start'))!;
      const writes = names.map((name) => world.client(name).cell('cell').compareAndSet(read, name));
      const versions = await world.finish(Promise.all(writes), 'the writes');
      const winners = names.filter((_, at) => versions[at] !== undefined);
      expectEqual(winners, [(await cell.get())?.value]);
    },
  },
  {
    name: 'rejects an old version even if the cell was deleted and has the same value again',
    run: async (world: World) => {
      const locks = world.client();
      const cell = locks.cell('cell');
      const first = (await cell.compareAndSet(0, 'a'))!;
      await locks.transact((transaction) => transaction.delete('cell'));
      expectEqual(await cell.compareAndSet(first, 'b'), undefined);
      expectTrue((await cell.compareAndSet(0, 'a'))! > first, 'a higher version');
      expectEqual(await cell.compareAndSet(first, 'b'), undefined);
    },
  },
  {
    name: 'succeeds instead of conflicting with its own write if its response is lost',
    run: async (world: World) => {
      const { client, connection } = world.connect('a');
      const cell = client.cell('cell');
      const first = (await cell.compareAndSet(0, 'a'))!;
      const sent = connection.calls('apply');
      loseWriteResponses(connection, 1);
      const version = await world.finish(cell.compareAndSet(first, 'b'), 'the retry');
      expectTrue(connection.calls('apply') >= sent + 2, 'the write was sent twice');
      expectEqual(await cell.get(), { key: 'cell', value: 'b', version });
    },
  },
  {
    name: 'reports an unknown outcome if it gives up without a response, and is safe to retry',
    run: async (world: World) => {
      const { client, connection } = world.connect('a');
      const [cell, observed] = [client.cell('cell'), world.client('b').cell('cell')];
      const first = (await cell.compareAndSet(0, 'a'))!;
      const losses = connection.inject(onMethod('apply', dropResponse()));
      const controller = new AbortController();
      const outcome = cell
        .compareAndSet(first, 'b', { signal: controller.signal })
        .catch((error) => error.outcome);
      while ((await observed.get())?.value !== 'b') await world.advance(world.ttlMs / 20);
      controller.abort();
      expectEqual(await world.finish(outcome, 'the call to give up'), 'unknown');
      losses.uninstall();
      const applied = await observed.get();
      expectEqual(await world.finish(cell.compareAndSet(first, 'b'), 'the retry'), undefined);
      expectEqual(await observed.get(), applied);
    },
  },
];

const EPOCHS = [
  {
    name: 'the next token exceeds a high-water mark once the backend has been advanced past it',
    run: async (world: World) => {
      const locks = world.client();
      const grant = await locks.acquire('a');
      const mark = grant.token + 2 ** 32;
      await beginEpoch(world, mark);
      await grant.release();
      const next = await world.finish(locks.acquire('a'), 'the older session to end');
      expectTrue(next.token > mark, 'above the mark');
    },
  },
  {
    name: 'a view can still be refreshed after a new epoch starts',
    run: async (world: World) => {
      const view = world.client().view('v/');
      await world.finish(view.ready(), 'the first reading');
      await beginEpoch(world);
      await world.finish(view.refresh(), 'the refresh');
      await view.close();
    },
  },
  {
    name: "repeating a unique claim after the backend's tokens were advanced returns a higher token",
    run: async (world: World) => {
      const unique = world.client('a').unique('name');
      const above = (await unique.claim('me')).token + 1_000;
      await beginEpoch(world, above);
      const { token } = await unique.claim('me');
      expectTrue(token > above, 'above all tokens of the old epoch');
      expectEqual((await unique.claim('me')).token, token);
      expectEqual((await world.client('b').unique('name').owner())?.token, token);
    },
  },
  {
    name: 'a grant is lost when a new epoch starts, and the next grant has a higher token',
    run: async (world: World) => {
      const locks = world.client();
      const first = await locks.group('g').join({ value: 'a' });
      const lock = await locks.acquire('a');
      await beginEpoch(world);
      await world.until(() => !first.held && !lock.held, 'the end of the session');
      // Holders get the rest of their TTL to stop.
      await world.advance(world.ttlMs);
      const again = await locks.group('g').join({ value: 'a' });
      expectTrue(again.token > first.token, 'above the token of the former epoch');
      expectTrue((await locks.acquire('a')).token > lock.token, 'the lock as well');
      const members = await world.client('b').group('g').members();
      expectEqual(members.at(-1)?.token, again.token);
    },
  },
];

const REJECTIONS = [
  {
    name: 'repeated rejections of one stale holder create a single record that expires',
    run: async (world: World) => {
      const { client: locks, connection } = world.connect('guard');
      const sessions = new Set<string>();
      connection.inject((call) => {
        if (call.method === 'open') expectEqual(call.request.ttlMs, 86_400_000, 'it is kept a day');
        if (call.method === 'apply') sessions.add(call.request.session);
        return undefined;
      });
      const rejection = { guard: 'file', resource: 'orders', token: 33, mark: 34 };
      for (let i = 0; i < 50; i++) locks.reportRejection(rejection);
      await world.finish(locks.close(), 'the client to close');
      const { backend } = world.client('other');
      const query = { prefix: `${world.fixture.namespace}.holdfast/rejected/33/`, limit: 10 };
      const { items } = await backend.records(query);
      expectEqual(items.length, 1);
      const { mark, times } = JSON.parse(items[0]!.value) as { mark: number; times: number };
      expectEqual({ mark, times }, { mark: 34, times: 50 });
      for (const session of sessions) await backend.end(session);
      expectEqual((await backend.records(query)).items, []);
    },
  },
  {
    name: "reporting a rejection doesn't block when the backend is unreachable",
    run: async (world: World) => {
      const { client, connection } = world.connect('guard');
      connection.cut = true;
      client.reportRejection({ guard: 'file', resource: 'orders', token: 33, mark: 34 });
      await world.finish(client.close(), 'the client to close');
    },
  },
];
