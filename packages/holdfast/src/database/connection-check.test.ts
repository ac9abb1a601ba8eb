/** Tests what a check from a second connection concludes, and when. */
import { expect, test } from 'vitest';
import { turn } from '#support/waiting.ts';
import { ManualClock } from '../base/clock.ts';
import { checkConnection, type Lookup, type Verdict } from './connection-check.ts';

type BesidePool = NonNullable<Lookup['besidePool']>;

const hang = () => new Promise<never>(() => {});
const fail = () => Promise.reject(new Error('it failed'));
const loginHangs: BesidePool = (_, onLogin) => {
  onLogin('sent');
  return hang();
};
const loginFails: BesidePool = (_, onLogin) => {
  onLogin('sent');
  return fail();
};

function afterLogin(query: () => Promise<boolean>): BesidePool {
  return (_, onLogin) => {
    onLogin('sent');
    onLogin('answered');
    return query();
  };
}

function start(besidePool: Lookup['besidePool'], inPool: Lookup['inPool'] = hang) {
  const clock = new ManualClock();
  const verdicts: Verdict[] = [];
  const cancel = checkConnection(clock, { inPool, besidePool }, (one) => verdicts.push(one));
  const elapse = async (seconds: number): Promise<void> => {
    for (let step = 0; step < seconds * 2; step++) {
      clock.advance(500);
      await turn();
    }
  };
  return { clock, verdicts, cancel, elapse };
}

test.each<[string, Verdict, Lookup['besidePool']]>([
  ['a login that hangs', 'unreachable', loginHangs],
  ['logins that keep failing on the network', 'unreachable', loginFails],
  ['a full server that rejects the login', 'unknown', afterLogin(fail)],
  ['a full pooler that queues the query', 'unknown', afterLogin(hang)],
  ["a driver that isn't installed", 'unknown', fail],
  ['a client that hides its settings', 'unknown', undefined],
])('with a silent pool, %s is reported as %s after ten seconds', async (_, verdict, besidePool) => {
  const { clock, verdicts, elapse } = start(besidePool);
  await elapse(9.5);
  expect(verdicts).toEqual([]);
  await elapse(0.5);
  expect(verdicts).toEqual([verdict]);
  expect(clock.pending).toBe(0);
});

test('a transaction is found alive after a brief network fault', async () => {
  let besidePool = loginFails;
  const { verdicts, elapse } = start((...args) => besidePool(...args), fail);
  await elapse(2);
  besidePool = afterLogin(async () => true);
  await elapse(20);
  expect(verdicts).toEqual(['alive']);
});

test("a blocked event loop doesn't make the database seem unreachable", async () => {
  const { clock, verdicts, elapse } = start(loginHangs);
  await elapse(1);
  clock.skip(60_000);
  await elapse(1);
  expect(verdicts).toEqual([]);
});

test.each([
  [false, ['unknown', 'gone']],
  [true, ['unknown']],
])(
  'if a slow pool responds with %s after the timeout, the verdicts are %j',
  async (exists, all) => {
    const response = Promise.withResolvers<boolean>();
    const { verdicts, elapse } = start(undefined, () => response.promise);
    await elapse(15);
    response.resolve(exists);
    await turn();
    expect(verdicts).toEqual(all);
  },
);

test('a cancelled check reports nothing and leaves no timers', async () => {
  const { clock, verdicts, cancel } = start(loginHangs, async () => false);
  cancel();
  await turn();
  expect([verdicts, clock.pending]).toEqual([[], 0]);
});
