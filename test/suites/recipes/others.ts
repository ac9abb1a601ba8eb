/** Recipe cases for barriers, counter, stock, group, once, view, transactions and era. */
import { text, utf8 } from '../../../src/base/bytes.ts';
import type { GroupEvent } from '../../../src/client/recipes/group.ts';
import { prefixRange } from '../../../src/kv/model/range.ts';
import { expectEqual, expectError, expectTrue } from '../kv/conformance/expect.ts';
import { type RecipeCase, trackSettlement, type World } from './world.ts';

export function otherCases(): readonly RecipeCase[] {
  return [
    ...BARRIERS.map((one) => ({ group: 'barrier', ...one })),
    ...COUNTERS.map((one) => ({ group: 'counter', ...one })),
    ...STOCKS.map((one) => ({ group: 'stock', ...one })),
    ...GROUPS.map((one) => ({ group: 'group', ...one })),
    ...DATA.map((one) => ({ group: 'once, view and transactions', ...one })),
    ...ERAS.map((one) => ({ group: 'a restored authority', ...one })),
    ...REFUSALS.map((one) => ({ group: 'refusals of guards', ...one })),
  ];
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
            .wait({ wait: world.ttlMs / 4 }),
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
    name: 'concurrent additions of several processes and tasks all count',
    run: async (world: World) => {
      const clients = ['a', 'b', 'c'].map((name) => world.client(name));
      const works = clients.flatMap((client) =>
        Array.from({ length: 10 }, () => client.counter('c').add(1)),
      );
      const values = await world.finish(Promise.all(works), 'all additions', world.ttlMs * 50);
      expectEqual(new Set(values).size, 30);
      expectEqual(await clients[0]?.counter('c').get(), 30n);
    },
  },
  {
    name: 'an addition whose answer was lost counts once and returns its original result',
    run: async (world: World) => {
      const { client, connection } = world.connect('a');
      const counter = client.counter('c');
      await counter.add(10);
      for (const lost of [1, 2, 3]) {
        const before = await counter.get();
        connection.loseAnswers = lost;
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
    name: 'concurrent shares never have more units than the stock, and all units come back',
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
    name: 'a member that closes its client has left, and not failed',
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
      await expectError(world.client('b').unique('user/ada').claim('ada-2'), 'taken');
      expectEqual(await unique.release('ada-2'), false);
      expectEqual((await unique.owner())?.by, 'ada-1');
      expectEqual(await unique.release('ada-1'), true);
      expectTrue((await unique.claim('ada-2')).token > token, 'the token rose');
    },
  },
  {
    name: 'a view contains all keys below its prefix and follows every change',
    run: async (world: World) => {
      const { engine, namespace } = world.fixture;
      const put = async (key: string, value: string): Promise<number> => {
        const operation = { type: 'put' as const, key: utf8(namespace + key), value: utf8(value) };
        return (await engine.txn({ success: [operation] })).header.revision;
      };
      await put('v/a', '1');
      await put('w/other', 'x');
      const view = world.client().view('v/');
      await world.finish(view.waitFor(), 'the first reading');
      expectEqual(view.size, 1);
      const revision = await put('v/b', '2');
      await world.finish(view.waitFor(revision), 'the change');
      expectEqual(
        view.entries().map(({ value }) => text(value)),
        ['1', '2'],
      );
      expectEqual(text(view.get('v/b')?.value ?? utf8('')), '2');
      const elsewhere = await put('w/other', 'y');
      await world.finish(view.waitFor(elsewhere), 'a change elsewhere');
      expectTrue(view.revision >= elsewhere, 'the view knows how far it is');
      await view.close();
      await expectError(view.waitFor(elsewhere + 1_000_000), 'closed');
    },
  },
  {
    name: 'a transaction function applies once, also when its answer was lost',
    run: async (world: World) => {
      const { client, connection } = world.connect('a');
      const key = `${world.fixture.namespace}account`;
      const deposit = (amount: number) =>
        client.transact(async (transaction) => {
          const kv = await transaction.get('account');
          transaction.put('account', String(Number(kv ? text(kv.value) : '0') + amount));
        });
      await deposit(1);
      for (const lost of [1, 2]) {
        connection.loseAnswers = lost;
        await world.finish(deposit(10), 'the retry');
      }
      const { kvs } = await world.fixture.engine.range({ key: utf8(key) });
      expectEqual(text(kvs[0]?.value ?? utf8('')), '21');
      expectEqual(kvs[0]?.version, 3);
    },
  },
  {
    name: 'conflicting transaction functions run again until each has taken effect',
    run: async (world: World) => {
      const key = `${world.fixture.namespace}sum`;
      const clients = ['a', 'b', 'c'].map((name) => world.client(name));
      const works = clients.flatMap((client) =>
        Array.from({ length: 5 }, () =>
          client.transact(async (transaction) => {
            const kv = await transaction.get('sum');
            transaction.put('sum', String(Number(kv ? text(kv.value) : '0') + 1));
          }),
        ),
      );
      await world.finish(Promise.all(works), 'all transactions', world.ttlMs * 100);
      const { kvs } = await world.fixture.engine.range({ key: utf8(key) });
      expectEqual(text(kvs[0]?.value ?? utf8('')), '15');
    },
  },
  {
    name: 'a transaction that requires a grant fails after the grant has ended',
    run: async (world: World) => {
      const hf = world.client();
      const grant = await hf.lock('a').acquire();
      const write = () =>
        hf.transact((transaction) => {
          transaction.require(grant.ownership());
          transaction.put('row', 'x');
        });
      await write();
      await grant.release();
      await expectError(write(), 'grant-lost');
    },
  },
  {
    name: 'compare-and-set changes a key only from the revision it was read at',
    run: async (world: World) => {
      const cell = world.client().cell('cell');
      expectEqual(await cell.get(), undefined);
      const first = await cell.compareAndSet(0, 'a');
      expectTrue(first !== undefined, 'created');
      expectEqual(await cell.compareAndSet(0, 'b'), undefined);
      expectTrue((await cell.compareAndSet(first ?? 0, 'b')) !== undefined, 'changed');
      expectEqual(text(await cell.update((value) => `${text(value ?? utf8(''))}c`)), 'bc');
    },
  },
];

const ERAS = [
  {
    name: 'a mark above all granted tokens raises the era, and the next token exceeds it',
    run: async (world: World) => {
      const hf = world.client();
      const grant = await hf.lock('a').acquire();
      const mark = grant.token + 2 ** 32;
      await expectError(world.client('a').reportStale(mark), 'era-regressed');
      expectTrue(grant.held, 'an untrusted mark does not end the session');
      const report = await world.client('a').reportStale(mark, { trusted: true });
      expectEqual(report, { raised: true });
      await grant.release();
      const next = await hf.lock('a').acquire();
      expectTrue(next.token > mark, 'above the mark');
      expectEqual((await world.client('a').reportStale(mark)).raised, false);
    },
  },
  {
    name: 'a view is refreshed after the era was raised',
    run: async (world: World) => {
      const { engine } = world.fixture;
      const view = world.client().view('v/');
      await world.finish(view.waitFor(), 'the first reading');
      const { header } = await engine.status();
      await engine.raiseEra(header.era + 1);
      await world.finish(view.refresh(), 'the refresh');
      await view.close();
    },
  },
  {
    name: 'a unique claim that is made again in a new era exceeds all marks of the old one',
    run: async (world: World) => {
      const unique = world.client('a').unique('name');
      const above = (await unique.claim('me')).token + 1_000;
      const { engine } = world.fixture;
      await engine.raiseEra((await engine.status()).header.era + 1, { above });
      const { token } = await unique.claim('me');
      expectTrue(token > above, 'above all tokens of the old era');
      expectEqual((await unique.claim('me')).token, token);
      expectEqual((await world.client('b').unique('name').owner())?.token, token);
    },
  },
  {
    name: 'a grant ends with its era, and the next one has a higher token',
    run: async (world: World) => {
      const hf = world.client();
      const first = await hf.group('g').join({ value: 'a' });
      const lock = await hf.lock('a').acquire();
      await world.fixture.engine.raiseEra(lock.session.era + 1);
      await world.until(() => !first.held && !lock.held, 'the end of the session');
      // Waits out the grace period in which holders stop before their lease is revoked.
      await world.advance(lock.session.ttlMs / 4);
      const again = await hf.group('g').join({ value: 'a' });
      expectTrue(again.token > first.token, 'above the token of the former era');
      expectTrue((await hf.lock('a').acquire()).token > lock.token, 'the lock as well');
      const members = await world.client('b').group('g').members();
      expectEqual(members.at(-1)?.token, again.token);
    },
  },
  {
    name: 'an implausible mark throws an error instead of using up the tokens',
    run: async (world: World) => {
      const hf = world.client();
      const grant = await hf.lock('a').acquire();
      await expectError(world.client('a').reportStale(2 ** 47, { trusted: true }), 'era-regressed');
      const again = await hf.lock('b').acquire();
      expectEqual(again.session.era, grant.session.era);
    },
  },
];

const REFUSALS = [
  {
    name: 'repeated refusals of one stale holder create one record, which expires',
    run: async (world: World) => {
      const hf = world.client();
      const refusal = { guard: 'file', resource: 'orders', token: 33, mark: 34 };
      for (let i = 0; i < 50; i++) hf.reportRefusal(refusal);
      await world.finish(hf.close(), 'the client to close');
      const { engine } = world.client('other');
      const below = utf8(`${world.fixture.namespace}.holdfast/refused/33/`);
      const { kvs } = await engine.range(prefixRange(below));
      expectEqual(kvs.length, 1);
      const { mark, times } = JSON.parse(text(kvs[0]!.value)) as { mark: number; times: number };
      expectEqual({ mark, times }, { mark: 34, times: 50 });
      const { remainingTtlMs } = await engine.leaseInfo(kvs[0]!.lease);
      expectTrue(remainingTtlMs > 80_000_000 && remainingTtlMs <= 86_400_000, 'it is kept a day');
    },
  },
  {
    name: 'reporting a refusal does not block when the authority is unreachable',
    run: async (world: World) => {
      const { client, connection } = world.connect('guard');
      connection.cut = true;
      client.reportRefusal({ guard: 'file', resource: 'orders', token: 33, mark: 34 });
      await world.finish(client.close(), 'the client to close');
    },
  },
];
