/** Tests authentication: a caller is identified only by a token, a password or a certificate. */
import { createSecretKey } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { type Clock, ManualClock } from '../../../holdfast/src/base/clock.ts';
import { systemClock } from '../../../holdfast/src/base/node/system.ts';
import { Authorizer } from '../../src/server/access/authorizer.ts';
import { type AuthTokens, signedAuthTokens } from '../../src/server/access/tokens.ts';
import { NO_ACCESS_CONTROL } from '../../src/server/access/users.ts';
import { callers } from '../../src/server/callers.ts';
import { AuthService, KVService, LeaseService } from '../../src/wire/messages/methods.ts';
import { INVALID_ARGUMENT } from '../../src/wire/messages/status.ts';
import { PASSWORDS, refusedCall, ServerFixture } from './server-fixture.ts';

const READ = { key: utf8('a') };
const authorizer = new Authorizer(() => ({ ...NO_ACCESS_CONTROL, enabled: true }));
const tokensOf = (clock: Clock): AuthTokens =>
  signedAuthTokens({ secret: createSecretKey(Buffer.alloc(32, 1)), ttlMs: 60_000, clock });
let fixture: ServerFixture;

beforeAll(async () => {
  fixture = await (await ServerFixture.open({ passwordLengthMin: 8 })).withAccessControl();
});

afterAll(() => fixture[Symbol.asyncDispose]());

describe('tokens', () => {
  test('an odd token is unauthenticated, not a crash', async () => {
    const odd = [
      'x',
      '.',
      '..',
      'a.b.c',
      'null',
      '{}',
      'Bearer',
      'bearer bearer',
      '0'.repeat(6_000),
    ];
    const jwt = tokensOf(systemClock);
    const none = Buffer.from('{"alg":"none"}').toString('base64url');
    odd.push(await jwt.issue({ user: 'root', revision: 99 }), `${none}.e30.`, `${none}.bnVsbA.AA`);
    for (const token of odd) {
      const client = fixture.client({ metadata: [['token', token]] });
      const said = await refusedCall(client, KVService.Range, READ);
      expect([token.slice(0, 20), said?.message]).toEqual([
        token.slice(0, 20),
        'etcdserver: invalid auth token',
      ]);
      client.destroy();
      expect(await jwt.check(`${token}x`)).toBeUndefined();
    }
  });

  test('a token is never accepted outside its scope: another server does not know it', async () => {
    await using other = await (await ServerFixture.open()).withAccessControl();
    const token = await other.token('root');
    const said = await refusedCall(
      fixture.client({ metadata: [['token', token]] }),
      KVService.Range,
      READ,
    );
    expect(said?.message).toBe('etcdserver: invalid auth token');
  });

  test('an unknown or malformed credential never widens access, also beside a good certificate', () => {
    const clock = new ManualClock();
    const identification = callers({
      admission: { verification: (_, task) => task() },
      tokens: tokensOf(clock),
      authorizer,
      certificates: true,
    });
    const tls = { authorized: true, getPeerCertificate: () => ({ subject: { CN: 'root' } }) };
    expect(
      identification.identify({ method: KVService.Range, token: undefined, tls: tls as never }),
    ).toEqual({
      user: 'root',
    });
    expect(() =>
      identification.identify({ method: KVService.Range, token: 'nonsense', tls: tls as never }),
    ).toThrow('invalid auth token');
  });

  test('only a certificate of an existing user counts as a login of its connection', () => {
    const loggedIn: string[] = [];
    const identification = callers({
      admission: { verification: (_, task) => task() },
      tokens: tokensOf(new ManualClock()),
      authorizer: fixture.server.backend.authorizer,
      certificates: true,
      onUser: (_socket, user) => void loggedIn.push(user),
    });
    for (const CN of ['stranger', 'ann']) {
      const tls = { authorized: true, getPeerCertificate: () => ({ subject: { CN } }) } as never;
      identification.identify({ method: KVService.Range, token: undefined, tls, socket: tls });
    }
    expect(loggedIn).toEqual(['ann']);
  });

  test('an identity with missing parts is refused', () => {
    const tokens = tokensOf(new ManualClock());
    const identification = callers({
      admission: { verification: (_, task) => task() },
      tokens,
      authorizer,
      certificates: true,
    });
    for (const subject of [undefined, {}, { CN: '' }, { CN: ['root', 'ann'] }, { O: 'root' }]) {
      const tls = { authorized: true, getPeerCertificate: () => ({ subject }) };
      expect(
        identification.identify({ method: KVService.Range, token: undefined, tls: tls as never })
          .user,
      ).toBeUndefined();
    }
    const unverified = {
      authorized: false,
      getPeerCertificate: () => ({ subject: { CN: 'root' } }),
    };
    expect(
      identification.identify({
        method: KVService.Range,
        token: undefined,
        tls: unverified as never,
      }).user,
    ).toBeUndefined();
  });

  test('a refused deletion or password change does not invalidate tokens', async () => {
    const root = await fixture.as('root');
    for (const client of [fixture.client(), await fixture.as('eve')]) {
      expect(await refusedCall(client, AuthService.UserDelete, { name: 'root' })).toBeDefined();
      const password = 'another-secret';
      const change = { name: 'root', password };
      expect(await refusedCall(client, AuthService.UserChangePassword, change)).toBeDefined();
    }
    await root.unary(KVService.Range, READ);
  });

  test('a token outlives changes of other users, and ends with a new password', async () => {
    const ann = await fixture.as('ann');
    const root = await fixture.as('root');
    await root.unary(AuthService.UserAdd, { name: 'tim', password: 'long-enough' });
    await root.unary(AuthService.RoleAdd, { name: 'spare' });
    await ann.unary(KVService.Range, READ);
    const password = PASSWORDS.ann;
    await root.unary(AuthService.UserChangePassword, { name: 'ann', password });
    const said = await refusedCall(ann, KVService.Range, READ);
    expect(said?.message).toBe('etcdserver: invalid auth token');
  });
});

describe('passwords', () => {
  test('a short password is refused', async () => {
    const root = await fixture.as('root');
    const short = { name: 'kim', password: '1234567' };
    for (const method of [AuthService.UserAdd, AuthService.UserChangePassword]) {
      const said = await refusedCall(root, method, { ...short, name: 'ann' });
      expect(said?.message).toContain('A password must have 8 to 1024 characters');
    }
    await using open = await ServerFixture.open();
    const said = await refusedCall(open.client(), AuthService.UserAdd, { name: 'x', password: '' });
    expect(said?.code).toBe(INVALID_ARGUMENT);
  });

  test('role and user queries never return secrets or hashes', async () => {
    const root = await fixture.as('root');
    const answers = [
      await root.unary(AuthService.UserGet, { name: 'ann' }),
      await root.unary(AuthService.UserList, {}),
      await root.unary(AuthService.RoleGet, { role: 'ab' }),
      await root.unary(AuthService.RoleList, {}),
      await root.unary(KVService.Range, { key: utf8('\0'), rangeEnd: utf8('\0') }),
    ];
    const shown = JSON.stringify(answers, (_key, value: unknown) =>
      typeof value === 'bigint' ? String(value) : value,
    );
    expect(shown).not.toMatch(/scrypt|secret/);
  });

  test('no password, token or key appears in logs, errors, metrics or debug output', async () => {
    const token = await fixture.token('ann');
    const said = [
      await refusedCall(fixture.client(), AuthService.Authenticate, {
        name: 'ann',
        password: 'wrong-password-99',
      }),
      await refusedCall(
        fixture.client({ metadata: [['token', `${token}x`]] }),
        KVService.Range,
        READ,
      ),
      await refusedCall(await fixture.as('eve'), KVService.Range, { key: utf8('hidden-key-77') }),
      await refusedCall(await fixture.as('eve'), LeaseService.LeaseRevoke, { ID: 5n }),
    ];
    await fixture.json('/v3/auth/authenticate', '{"name":"ann","password":"wrong-password-99"');
    const metrics = await (await fetch(`http://127.0.0.1:${fixture.server.port}/metrics`)).text();
    const everything = [JSON.stringify(said), metrics, ...fixture.logged].join('\n');
    for (const secret of [
      ...Object.values(PASSWORDS),
      'wrong-password-99',
      token,
      'hidden-key-77',
    ]) {
      expect(everything).not.toContain(secret);
    }
  });
});

describe('names of hosts', () => {
  test('host verification never uses reverse DNS: nothing in the source asks for it', () => {
    const root = join(import.meta.dirname, '../../..');
    const files = readdirSync(root, { recursive: true, encoding: 'utf8' });
    const sources = files.filter(
      (file) => /^\w+\/src\/.*\.ts$/.test(file) && !file.endsWith('.test.ts'),
    );
    expect(sources.length).toBeGreaterThan(100);
    for (const file of sources) {
      const source = readFileSync(join(root, file), 'utf8');
      expect([file, /dns\.reverse|lookupService|node:dns/.test(source)]).toEqual([file, false]);
      expect([file, /checkServerIdentity\s*:/.test(source)]).toEqual([file, false]);
      expect([file, /rejectUnauthorized:\s*false/.test(source)]).toEqual([file, false]);
    }
  });
});
