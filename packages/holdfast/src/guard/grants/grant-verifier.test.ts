/** Tests how a guard parses and validates the grants that it's given. */

import { describe, expect, it } from 'vitest';
import { GrantVerifier } from './grant-verifier.ts';
import { presentedFromText } from './presented-grant.ts';

const held = (token: number) => ({ lock: 'r', token });

describe('a grant verifier', () => {
  it('reads the grant from a serialized scheduled run', async () => {
    const text = JSON.stringify({
      grant: { token: '5', grant: { lock: 'r', token: '5' } },
    });
    const presented = presentedFromText(text, { lock: 'r' }, 'ann');
    const [verified] = await new GrantVerifier('test', {}).verify(presented, { resource: 'r' });
    expect(verified).toMatchObject({ token: 5, holder: 'ann' });
  });

  it('points out a missing `await` when it gets a promise', async () => {
    const verifying = new GrantVerifier('test', {}).verify(Promise.resolve(held(1)) as never, {
      resource: 'r',
    });
    await expect(verifying).rejects.toThrow('got a promise');
  });

  it("accepts a header's value, unless the header is missing or repeated", async () => {
    const verifier = new GrantVerifier('test', {});
    const text = JSON.stringify({ ...held(5), sessionId: 'a' });
    expect((await verifier.verify([text], { resource: 'r' }))[0]).toMatchObject({
      token: 5,
      session: 'a',
    });
    for (const value of [undefined, null, [], [text, text]]) {
      await expect(verifier.verify(value, { resource: 'r' })).rejects.toMatchObject({
        code: 'invalid-token',
      });
    }
  });

  it('rejects a serialized grant unless the guard or the call names a specific lock', async () => {
    const received = { lock: 'seats/1', token: 5 };
    const live = { ...received, ensureHeld() {} };
    const enter = (grant: typeof received, declared?: string, lock?: string) =>
      new GrantVerifier('test', { lock: declared })
        .verify(grant, { lock, mustKnowLock: true })
        .then(
          () => 'entered',
          ({ code }) => code,
        );
    expect(await enter(received)).toBe('invalid-argument');
    expect(await enter(received, 'seats/{name}')).toBe('invalid-argument');
    expect(await enter(received, undefined, 'seats/2')).toBe('wrong-lock');
    expect(await enter(received, undefined, 'seats/1')).toBe('entered');
    expect(await enter(received, 'seats/1')).toBe('entered');
    expect(await enter(live, 'seats/{name}')).toBe('entered');
    expect(await enter(live, 'halls/{name}')).toBe('wrong-lock');
  });

  it('names the newer holder when it rejects a stale token', async () => {
    const verifier = new GrantVerifier('test', {});
    const stale = (await verifier.verify(held(33), { resource: 'r' }))[0];
    const mark = { token: 34, holder: 'worker-2', atMs: Date.UTC(2026, 10, 20) };
    const error = verifier.reportRejected(stale, mark);
    expect(error.message).toBe(
      'Stale fencing token 33: this resource has already seen token 34 from a newer lock holder (worker-2 at 2026-11-20T00:00:00.000Z). Acquire the lock again before retrying.',
    );
    expect(error).toMatchObject({
      code: 'stale-token',
      outcome: 'rejected',
      details: { token: 33, mark: 34 },
    });
  });

  it('ignores errors from hooks, including async ones', async () => {
    const fail = (): never => {
      throw new Error('metrics are down');
    };
    // An unhandled rejection would crash a real process, and would fail this test.
    for (const onAccept of [fail, async () => fail()]) {
      const verifier = new GrantVerifier('test', { onAccept });
      verifier.reportAccepted((await verifier.verify(held(1), { resource: 'r' }))[0]);
    }
  });

  it("reads the grant and the holder's name from the JSON that a client sent", async () => {
    const verifier = new GrantVerifier('test', {});
    const needed = { lock: 'orders/42', kind: 'lock' } as const;
    const verify = (sent: object, header?: string) =>
      verifier
        .verify(presentedFromText(JSON.stringify(sent), needed, header), {
          resource: 'orders/42',
        })
        .then(([verified]) => verified);
    const grant = { lock: 'orders/42', token: '34', holder: 'pc' };
    for (const form of [grant, JSON.stringify(grant)]) {
      expect(await verify({ grant: form })).toMatchObject({ token: 34 });
    }
    expect(await verify({ grant, holder: 'desk' }, 'laptop')).toMatchObject({
      holder: 'laptop',
    });
    expect(await verify({ grant, holder: 'desk' })).toMatchObject({ holder: 'desk' });
    await expect(verify({ grant, holder: null })).rejects.toMatchObject({ code: 'invalid-token' });
  });

  it("rejects values that aren't grants", async () => {
    const verifier = new GrantVerifier('test', {});
    for (const near of ['0', '-1', '034', '1e3', ' 1', '9007199254740992', '']) {
      await expect(verifier.verify({ lock: 'r', token: near }, { resource: 'r' })).rejects.toThrow(
        'A fencing token must be',
      );
    }
    for (const near of ['', '{}', '[]', 'null', '{"lock":"r"}', '{"lock":7,"token":"1"}', 'r']) {
      await expect(verifier.verify(near, { resource: 'r' }), near).rejects.toMatchObject({
        code: 'invalid-token',
      });
    }
    const odd = [
      { slot: 3 },
      { ensureHeld: 7 },
      { holder: 7 },
      { kind: 'semaphore' },
      { lock: ['r', 'a\ud800'] },
      { grant: { grant: { grant: 'r' } } },
    ];
    for (const more of odd) {
      const shown = { lock: 'r', token: 1, ...more } as never;
      await expect(verifier.verify(shown, { resource: 'r' })).rejects.toMatchObject({
        code: 'invalid-token',
      });
    }
    for (const number of [34, 34, '34']) {
      const bare = verifier.verify(number as never, { resource: 'r' });
      await expect(bare).rejects.toThrow("needs the lock's name");
    }
    await expect(verifier.verify(held(1), { resource: '' })).rejects.toThrow(
      'A resource name must have 1 to',
    );
  });
});
