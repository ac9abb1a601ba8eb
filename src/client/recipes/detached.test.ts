/** Grants that are detached while the authority cannot be reached. */
import { beforeEach, describe, expect, it } from 'vitest';
import { trackSettlement } from '../../../test/suites/recipes/world.ts';
import { GOOD_CONDITIONS } from '../../../test/suites/simulation/network.ts';
import { SimulatedWorld } from '../../../test/suites/simulation/world.ts';
import { text } from '../../base/bytes.ts';
import type { TxnRequest } from '../../kv/model/transaction.ts';
import {
  dropAnswer,
  dropRequest,
  type FaultyKv,
  faultyKv,
  type InstalledFault,
  type Verdict,
} from '../../testing/index.ts';
import type { Client } from '../client.ts';

const TTL_MS = 10_000;

let world: SimulatedWorld;
let network: FaultyKv;
let hf: Client;
let other: Client;
beforeEach(async () => {
  const networks: FaultyKv[] = [];
  world = await SimulatedWorld.open({
    seed: 1,
    ttlMs: TTL_MS,
    processes: 2,
    drift: 0,
    conditions: GOOD_CONDITIONS,
    wrap: (engine, clock) => {
      networks.push(faultyKv(engine, { clock }));
      return networks.at(-1)!;
    },
  });
  [hf, other] = world.processes.map(({ client }) => client) as [Client, Client];
  network = networks[0]!;
  return () => world.dispose();
});

async function pass(ms: number): Promise<void> {
  const untilMs = world.clock.now() + ms;
  await world.run(untilMs);
  world.clock.advanceTo(untilMs);
}

async function finish<T>(work: Promise<T>): Promise<T> {
  const seen = trackSettlement(work);
  await world.run(world.clock.now() + 60_000, () => seen.settled);
  expect(seen.settled).toBe(true);
  return await work;
}

const isMove = ({ compare = [], success = [] }: TxnRequest): boolean =>
  compare.some(({ target }) => target === 'mod') &&
  success.some((one) => one.type === 'put' && text(one.key).startsWith('a/'));

/** Cuts the connection when the claim moves to its own lease. `first` is the verdict for the request that moves it. */
function cutAtMove(first: Verdict = dropRequest()): InstalledFault {
  let isCut = false;
  return network.inject((call) => {
    if (isCut) return dropRequest();
    isCut = call.method === 'txn' && isMove(call.request);
    return isCut ? first : undefined;
  });
}

describe('a cooldown whose connection fails', () => {
  it('ends with its signal', async () => {
    const caller = new AbortController();
    cutAtMove();
    const cooldown = trackSettlement(hf.lock('a').cooldown('1h', { signal: caller.signal }));
    await pass(1_000);
    expect(cooldown.settled).toBe(false);
    caller.abort();
    await pass(100);
    expect(cooldown.error).toMatchObject({ code: 'cancelled', outcome: 'unknown' });
  });

  it('ends soon without a signal', async () => {
    cutAtMove();
    const cooldown = trackSettlement(hf.lock('a').cooldown('1h', { ttl: '10m' }));
    await pass(6_000);
    expect(cooldown.error).toMatchObject({ code: 'unavailable', outcome: 'unknown' });
  });
});

it('a cooldown may be shorter than a second', async () => {
  expect(await finish(hf.lock('a').cooldown('500ms'))).toBe(true);
  expect(await finish(other.lock('a').tryAcquire())).toBeUndefined();
  await pass(600);
  expect(await finish(other.lock('a').tryAcquire())).toBeDefined();
});

it('`detach` keeps the lock when the answer with its lease is lost', async () => {
  const grant = await finish(hf.lock('a').acquire());
  let grants = 0;
  network.inject(({ method }) =>
    method === 'grantLease' && grants++ === 0 ? dropAnswer() : undefined,
  );
  await finish(grant.detach({ ttl: '1h' }));
  expect(await finish(other.lock('a').tryAcquire())).toBeUndefined();
});

it('`detach` ends when the client closes', async () => {
  const grant = await finish(hf.lock('a').acquire());
  cutAtMove();
  const detaching = trackSettlement(grant.detach());
  await pass(1_000);
  expect(detaching.settled).toBe(false);
  await finish(hf.close());
  await pass(100);
  expect(detaching.error).toMatchObject({ code: 'session-lost', outcome: 'unknown' });
});

it('a lock is free after a failed `detach`, also if the outage was longer than the session', async () => {
  const grant = await finish(hf.lock('a').acquire());
  const outage = cutAtMove(dropAnswer());
  const detaching = finish(grant.detach({ ttl: '1h', wait: '2s' }));
  await expect(detaching).rejects.toMatchObject({ outcome: 'unknown' });
  await pass(3 * TTL_MS);
  expect(await finish(other.lock('a').tryAcquire())).toBeUndefined();
  outage.uninstall();
  await pass(2_000);
  expect(await finish(other.lock('a').tryAcquire())).toBeDefined();
});

it('`detach` with an aborted signal keeps the grant', async () => {
  const grant = await finish(hf.lock('a').acquire());
  const detaching = finish(grant.detach({ signal: AbortSignal.abort() }));
  await expect(detaching).rejects.toMatchObject({ outcome: 'rejected' });
  expect(grant.held).toBe(true);
});

it('a cooldown of a lock that cannot be detached is refused, and does not take it', async () => {
  const cooldown = hf.lock('a', { lockDelay: '10s' }).cooldown('1h');
  await expect(finish(cooldown)).rejects.toMatchObject({ code: 'unsupported' });
  expect(await finish(other.lock('a').tryAcquire())).toBeDefined();
});

it('`run` returns the text of a grant that its work has detached', async () => {
  const text = await finish(hf.lock('a').run((grant) => grant.detach({ ttl: '1h' })));
  expect(await finish(other.lock('a').tryAcquire())).toBeUndefined();
  await finish((await finish(other.resume(text))).release());
  expect(await finish(hf.lock('a').tryAcquire())).toBeDefined();
});

it('the session of a grant is in use until it is detached', async () => {
  const grant = await finish(hf.lock('a').acquire());
  const detaching = grant.detach({ ttl: '1h' });
  expect(grant.session.idle).toBe(false);
  await finish(detaching);
  expect(grant.session.idle).toBe(true);
});
