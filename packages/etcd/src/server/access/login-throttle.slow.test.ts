import { type AddressInfo, createServer } from 'node:net';
import { describe, expect, test } from 'vitest';
import { turn } from '../../../../../test/support/waiting.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { deferred } from '../../../../holdfast/src/base/deferred.ts';
import { HoldfastError } from '../../../../holdfast/src/model/errors.ts';
import { PASSWORDS, refusedCall, ServerFixture } from '../../../test/security/server-fixture.ts';
import { open } from '../../kv/etcd/open.ts';
import { AuthService } from '../../wire/messages/methods.ts';
import { INVALID_ARGUMENT } from '../../wire/messages/status.ts';
import { type Attempt, FREE_FAILURES, LoginThrottle, PAUSE_MS } from './login-throttle.ts';

const HERE = '192.0.2.1';
const ELSEWHERE = '192.0.2.2';
const USERS: ReadonlySet<string> = new Set(['ann', 'eve']);
const { signal } = new AbortController();
const ann = { name: 'ann', isUser: true, address: HERE, connection: {}, signal };

async function turns(count = 10): Promise<void> {
  for (let i = 0; i < count; i++) await turn();
}

class Guessing {
  readonly clock = new ManualClock();
  readonly throttle: LoginThrottle;
  /** Passwords that were checked. */
  checked = 0;

  constructor(entriesMax?: number) {
    this.throttle = new LoginThrottle(this.clock, entriesMax);
  }

  async try(right: boolean, address: string = HERE, name = 'ann'): Promise<boolean | string> {
    const matches = async (): Promise<boolean> => {
      this.checked++;
      return right;
    };
    return this.throttle
      .attempt({ name, isUser: USERS.has(name), address, connection: {}, signal }, matches)
      .catch((error: unknown) => HoldfastError.from(error).code);
  }

  /** Whether a login with the correct password has to wait for a pause. */
  async isDelayed(name?: string): Promise<boolean> {
    const { checked } = this;
    const login = this.try(true, HERE, name);
    await turns();
    const isDelayed = this.checked === checked;
    this.clock.advance(PAUSE_MS);
    expect(await login).toBe(true);
    return isDelayed;
  }

  async wrong(times: number, address?: string, name?: string): Promise<void> {
    for (let i = 0; i < times; i++) expect(await this.try(false, address, name)).toBe(false);
  }
}

/** Submits guesses that hang, and then a login. Returns how many guesses started before the login. */
async function countBegunBefore(
  throttle: LoginThrottle,
  guesses: readonly Attempt[],
  login: Attempt,
): Promise<number> {
  const gate = deferred<boolean>();
  let begun = 0;
  const guessing = guesses.map((guess) =>
    throttle.attempt(guess, () => {
      begun++;
      return gate.promise;
    }),
  );
  await turns(guesses.length);
  let begunBefore = 0;
  const loggingIn = throttle.attempt(login, async () => {
    begunBefore = begun;
    return true;
  });
  await turns(3);
  gate.resolve(false);
  expect(await loggingIn).toBe(true);
  await Promise.all(guessing);
  return begunBefore;
}

describe('guessing a password', () => {
  test('is slow after a few wrong passwords: one is checked in each pause, and none is refused', async () => {
    const guessing = new Guessing();
    await guessing.wrong(FREE_FAILURES);
    const guesses = Array.from({ length: 10 }, () => guessing.try(false));
    await turns();
    for (let pauses = 0; pauses < 10; pauses++) {
      guessing.clock.advance(PAUSE_MS - 1);
      await turns();
      expect(guessing.checked).toBe(FREE_FAILURES + pauses);
      guessing.clock.advance(1);
      await turns();
    }
    expect(await Promise.all(guesses)).toEqual(guesses.map(() => false));
  });

  test('on hundreds of connections delays the user, at the same address, by only one pause', async () => {
    const guessing = new Guessing();
    const { throttle, clock } = guessing;
    let isOver = false;
    const guess = async (connection: object): Promise<void> => {
      while (!isOver) await throttle.attempt({ ...ann, connection }, async () => false);
    };
    const guesses = Array.from({ length: 200 }, () => guess({}));
    for (let i = 0; i < 10; i++) {
      await turns(250);
      clock.advance(PAUSE_MS);
    }
    for (let i = 0; i < 3; i++) {
      const login = guessing.try(true);
      await turns();
      clock.advance(PAUSE_MS);
      expect(await login).toBe(true);
      await turns();
    }
    isOver = true;
    for (let i = 0; i < 200; i++) {
      clock.advance(PAUSE_MS);
      await turns();
    }
    await Promise.all(guesses);
  });

  test('on a new connection for each guess does not delay a client that shows an earlier token', async () => {
    const guessing = new Guessing();
    for (let i = 0; i < 100; i++) void guessing.try(false);
    await turns(200);
    let isIn = false;
    const login = { ...ann, connection: {}, hasEarlierToken: true };
    void guessing.throttle
      .attempt(login, async () => true)
      .then((right) => {
        isIn = right;
      });
    for (let i = 0; i < 10; i++) {
      void guessing.try(false);
      await turns(2);
    }
    expect(isIn).toBe(true);
    expect(guessing.checked).toBe(FREE_FAILURES);
  });

  test('with an earlier token is as slow as without one', async () => {
    const { throttle } = new Guessing();
    let checked = 0;
    const guess = async (): Promise<boolean> => ++checked < 0;
    for (let i = 0; i < 100; i++) {
      void throttle.attempt({ ...ann, connection: {}, hasEarlierToken: true }, guess);
    }
    await turns(200);
    expect(checked).toBe(FREE_FAILURES);
  });

  test('delays neither the same user on another network nor another user on this one', async () => {
    const guessing = new Guessing();
    await guessing.wrong(FREE_FAILURES);
    expect(await guessing.isDelayed()).toBe(true);
    expect(await guessing.try(true, ELSEWHERE)).toBe(true);
    expect(await guessing.try(true, HERE, 'eve')).toBe(true);
  });

  test('stays throttled after a correct password, which itself causes no pause', async () => {
    const guessing = new Guessing();
    await guessing.wrong(FREE_FAILURES);
    guessing.clock.advance(PAUSE_MS);
    for (let i = 0; i < 10; i++) expect(await guessing.try(true)).toBe(true);
    await guessing.wrong(1);
    expect(await guessing.isDelayed()).toBe(true);
  });

  test('in a burst is limited to the free attempts', async () => {
    const guessing = new Guessing();
    for (let i = 0; i < 1_000; i++) void guessing.try(false);
    await turns(1_100);
    expect(guessing.checked).toBe(FREE_FAILURES);
  });

  test('a burst of correct passwords succeeds, a few at a time', async () => {
    const { throttle } = new Guessing();
    let running = 0;
    let most = 0;
    const gate = deferred<void>();
    const logIn = (): Promise<boolean> =>
      throttle.attempt(ann, async () => {
        most = Math.max(most, ++running);
        await gate.promise;
        running--;
        return true;
      });
    const burst = Array.from({ length: 200 }, logIn);
    await turns(burst.length);
    expect(running).toBe(FREE_FAILURES);
    gate.resolve();
    expect((await Promise.all(burst)).every((right) => right)).toBe(true);
    expect(most).toBe(FREE_FAILURES);
    expect(throttle.size).toBe(0);
  });

  test.each([
    ['from another connection', HERE, 1],
    ['from another network, even if they use many connections', ELSEWHERE, 1_000],
  ])('thousands of logins do not delay one %s', async (_which, address, connections) => {
    const { throttle } = new Guessing();
    const crowd = Array.from({ length: connections }, () => ({}));
    const guesses = Array.from({ length: 5_000 }, (_, i) => {
      const connection = crowd[i % connections]!;
      const guess = { ...ann, name: `invented-${i}`, isUser: false, connection };
      return throttle.attempt(guess, async () => false);
    });
    let isIn = false;
    void throttle
      .attempt({ ...ann, address, connection: {} }, async () => true)
      .then((right) => {
        isIn = right;
      });
    await turns();
    expect(isIn).toBe(true);
    await Promise.all(guesses);
  });

  test('from hundreds of /64 networks in one /48 barely delays other networks, known or new', async () => {
    const { throttle } = new Guessing();
    const known = { ...ann, address: ELSEWHERE };
    await throttle.attempt(known, async () => true);
    const order: string[] = [];
    const unfinished: (() => void)[] = [];
    const logIn = (who: string, address: string): Promise<boolean> =>
      throttle.attempt({ ...ann, address, connection: {} }, async () => {
        order.push(who);
        await new Promise<void>((resolve) => unfinished.push(resolve));
        return who !== 'stranger';
      });
    // Addresses of one /48, and each in a /64 of its own.
    const logins = Array.from({ length: 300 }, (_, i) => logIn('stranger', `2001:db8:1:${i}::1`));
    await turns(300);
    logins.push(logIn('new', HERE), logIn('known', ELSEWHERE));
    await turns();
    while (unfinished.length > 0) {
      unfinished.shift()!();
      await turns(3);
    }
    await Promise.all(logins);
    expect(order.indexOf('known')).toBeLessThan(10);
    expect(order.indexOf('new')).toBeLessThan(10);
    expect(order.length).toBe(302);
  });

  test.each([
    ['a known user of the address', false],
    ['a client that shows an earlier token, after a restart', true],
  ])(
    'with invented names on hundreds of connections does not delay %s',
    async (_who, hasEarlierToken) => {
      const { throttle } = new Guessing();
      if (!hasEarlierToken) await throttle.attempt(ann, async () => true);
      const guesses = Array.from({ length: 300 }, (_, i) => {
        return { ...ann, name: `invented-${i}`, isUser: false, connection: {} };
      });
      const login = { ...ann, connection: {}, hasEarlierToken };
      expect(await countBegunBefore(throttle, guesses, login)).toBeLessThan(10);
    },
  );

  test('from hundreds of sites does not delay a known network for long', async () => {
    const { throttle } = new Guessing();
    await throttle.attempt({ ...ann, address: ELSEWHERE }, async () => true);
    const guesses = Array.from({ length: 200 }, (_, i) => {
      return { ...ann, address: `198.51.100.${i}`, connection: {} };
    });
    const login = { ...ann, address: ELSEWHERE, connection: {} };
    expect(await countBegunBefore(throttle, guesses, login)).toBeLessThan(10);
  });

  test('a password is not checked after its client has left', async () => {
    const { throttle } = new Guessing();
    const gate = deferred<boolean>();
    const running = Array.from({ length: FREE_FAILURES }, () =>
      throttle.attempt(ann, () => gate.promise),
    );
    const caller = new AbortController();
    let isChecked = false;
    const waiting = throttle.attempt({ ...ann, signal: caller.signal }, async () => {
      isChecked = true;
      return true;
    });
    await turn();
    caller.abort(new HoldfastError('cancelled', 'the client left'));
    await expect(waiting).rejects.toThrow('the client left');
    gate.resolve(true);
    await Promise.all(running);
    expect(isChecked).toBe(false);
    expect(throttle.size).toBe(0);
  });

  test('a check that throws does not count as a wrong password', async () => {
    const guessing = new Guessing();
    const broken = (): Promise<boolean> => Promise.reject(new Error('no memory'));
    for (let i = 0; i < 2 * FREE_FAILURES; i++) {
      await expect(guessing.throttle.attempt(ann, broken)).rejects.toThrow('no memory');
    }
    expect(await guessing.try(true)).toBe(true);
  });

  test('thousands of unknown names do not reset the count of a user', async () => {
    const guessing = new Guessing(100);
    await guessing.wrong(FREE_FAILURES);
    for (let i = 0; i < 200; i++) await guessing.wrong(1, HERE, `invented-${i}`);
    expect(await guessing.isDelayed()).toBe(true);
  });

  test('is as slow for an unknown name as for a user', async () => {
    const guessing = new Guessing();
    await guessing.wrong(FREE_FAILURES, HERE, 'invented');
    expect(await guessing.isDelayed('invented')).toBe(true);
  });

  test('takes bounded memory, whatever names are tried', async () => {
    const guessing = new Guessing(100);
    for (let i = 0; i < 1_000; i++) await guessing.wrong(1, HERE, `${i}${'x'.repeat(10_000)}`);
    expect(guessing.throttle.size).toBe(100);
  });
});

describe('a server', () => {
  test('checks the correct password of a user while others guess at the same address', async () => {
    await using fixture = await (await ServerFixture.open()).withAccessControl();
    let isOver = false;
    const guess = async (): Promise<void> => {
      const client = fixture.client();
      while (!isOver) {
        const refused = await refusedCall(client, AuthService.Authenticate, {
          name: 'ann',
          password: 'a guess',
        });
        expect(refused?.code).toBe(INVALID_ARGUMENT);
      }
    };
    const first = Array.from({ length: FREE_FAILURES }, guess);
    const right = { name: 'ann', password: PASSWORDS.ann };
    for (const address of ['127.0.0.1', '127.0.0.2', ELSEWHERE]) {
      expect(await logInFrom(address, fixture, right)).toBe(200);
    }
    isOver = true;
    await Promise.all(first);
  });

  test('lets clients log in again while others guess, until the password changes', async () => {
    const clock = new ManualClock({ wallMs: 1_800_000_000_000 });
    await using fixture = await ServerFixture.openWithAccessControl({ clock });
    const user = `ann:${PASSWORDS.ann}`;
    const kv = await open(`etcd://${user}@127.0.0.1:${fixture.server.port}`, { clock });
    try {
      const token = await fixture.token('ann');
      clock.advance(25 * 3_600_000);
      const guess = { name: 'ann', password: 'a guess' };
      for (let i = 0; i < FREE_FAILURES; i++) {
        await refusedCall(fixture.client(), AuthService.Authenticate, guess);
      }
      // The delay after the last guess never elapses, because the clock is frozen.
      await kv.range({ key: utf8('a') });

      const root = await fixture.as('root');
      await root.unary(AuthService.UserChangePassword, { name: 'ann', password: 'new' });
      let isIn = false;
      const login = fixture
        .client({ metadata: [['token', token]] })
        .unary(AuthService.Authenticate, { name: 'ann', password: 'new' })
        .then(() => {
          isIn = true;
        });
      for (let i = 0; i < 3; i++) await fixture.token('root');
      expect(isIn).toBe(false);
      clock.advance(PAUSE_MS);
      await login;
    } finally {
      await kv.close();
    }
  });
});

/** Returns the HTTP status of a login over a connection from this address. */
async function logInFrom(
  address: string,
  { server }: ServerFixture,
  login: object,
): Promise<number> {
  const listener = createServer((socket) => {
    Object.defineProperty(socket, 'remoteAddress', { value: address });
    server.accept(socket);
  });
  await new Promise<void>((resolve) => listener.listen(0, '127.0.0.1', resolve));
  const { port } = listener.address() as AddressInfo;
  try {
    const body = JSON.stringify(login);
    const headers = { connection: 'close' };
    const url = `http://127.0.0.1:${port}/v3/auth/authenticate`;
    return (await fetch(url, { method: 'POST', body, headers })).status;
  } finally {
    listener.close();
  }
}
