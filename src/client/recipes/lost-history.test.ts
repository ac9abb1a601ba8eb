/**
 * A new era means that the authority may have lost a part of its history, as after a restore or a failover
 * to a replica that lagged. Released claims may exist again, and new claims may be missing.
 */
import { beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import { eventually } from '../../../test/support/waiting.ts';
import { text, utf8 } from '../../base/bytes.ts';
import type { EmbeddedKv } from '../../kv/embedded.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { prefixRange } from '../../kv/model/range.ts';
import { HoldfastError } from '../../model/errors.ts';
import { Client } from '../client.ts';

let engine: EmbeddedKv;
beforeEach(async () => {
  engine = await openMemoryKv();
  onTestFinished(() => engine.close());
});

function connect(holder: string): Client {
  const client = new Client(engine, { holder, ttl: 1_500 });
  onTestFinished(() => client.close());
  return client;
}

it('a lock whose release was lost becomes free although its former holder is alive', async () => {
  const hf = connect('a');
  const grant = await hf.lock('x').acquire();
  const { kvs } = await engine.range({ key: grant.key });
  await grant.release();
  await engine.txn({ success: [{ type: 'put', ...kvs[0]!, lease: grant.session.id }] });
  await engine.raiseEra(1);
  const next = await connect('b').lock('x').acquire({ wait: 5_000 });
  expect(next.token).toBeGreaterThan(grant.token);
});

it('a waiter whose claim was lost joins the line again', async () => {
  const holder = await connect('a').lock('x').acquire();
  const losses: unknown[] = [];
  const waiting = connect('b')
    .lock('x')
    .acquire({ onWait: ({ lost }) => lost && losses.push(lost) });
  const claims = prefixRange(new TextEncoder().encode('x/'));
  await eventually(async () => (await engine.range(claims)).kvs.length === 2, 'the waiter');
  const own = (await engine.range(claims)).kvs.find(({ key }) => text(key) !== text(holder.key));
  await engine.txn({ success: [{ type: 'delete', key: own!.key }] });
  await engine.raiseEra(1);
  await holder.release();
  expect((await waiting).token).toBeGreaterThan(holder.token);
  expect(losses).toHaveLength(1);
});

it.each(['resume', 'renewDetached'] as const)(
  '%s refuses a text of an earlier era, which may have been used; its lock becomes free',
  async (method) => {
    const grant = await connect('a').lock('x').acquire();
    const detached = await grant.detach({ ttl: '1h' });
    await engine.raiseEra(1);
    const hf = connect('b');
    await expect(hf[method](detached)).rejects.toMatchObject({ code: 'grant-lost' });
    expect(await hf.lock('x').run(({ session }) => session.era, { wait: 0 })).toBe(1);
  },
);

it('renewDetached goes on with a new session when its session is lost', async () => {
  const detached = await (await connect('a').lock('x').acquire()).detach({ ttl: '1h' });
  const { lease } = (await engine.range(prefixRange(utf8('x/')))).kvs[0]!;
  const hf = connect('b');
  const { session } = await hf.lock('y').acquire();
  const keepAlive = engine.keepAlive.bind(engine);
  vi.spyOn(engine, 'keepAlive').mockImplementation((id, call) => {
    if (id !== lease || !session.alive) return keepAlive(id, call);
    void engine.revokeLease(session.id).catch(() => {});
    return Promise.reject(new HoldfastError('unavailable', 'no answer', { outcome: 'unknown' }));
  });
  expect(await hf.renewDetached(detached)).toBe(3_600_000);
});

it.each(['renewDetached', 'resume'] as const)(
  '%s reports an unknown outcome if it is aborted during the renewal',
  async (method) => {
    const detached = await (await connect('a').lock('x').acquire()).detach({ ttl: '1h' });
    const { lease } = (await engine.range(prefixRange(utf8('x/')))).kvs[0]!;
    const controller = new AbortController();
    const keepAlive = engine.keepAlive.bind(engine);
    vi.spyOn(engine, 'keepAlive').mockImplementation(async (id, call) => {
      const answer = await keepAlive(id, call);
      if (id !== lease) return answer;
      controller.abort();
      return new Promise(() => {});
    });
    const renewal = connect('b')[method](detached, { signal: controller.signal });
    await expect(renewal).rejects.toMatchObject({ outcome: 'unknown' });
  },
);
