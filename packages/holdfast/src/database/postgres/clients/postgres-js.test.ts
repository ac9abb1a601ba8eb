/**
 * The guard opens its own connections with `pg`. These tests check that they're as secure as the
 * application's.
 */
import postgres from 'postgres';
import { expect, it } from 'vitest';
import { postgresJsDriver } from './postgres-js.ts';

const URL = 'postgres://ann:secret@db.example:6543/shop';

function reveal(url: string, options = {}): unknown {
  return postgresJsDriver(postgres(url, options)).reveal?.();
}

it.each([
  ['disable', false],
  ['require', { rejectUnauthorized: false }],
  ['verify-full', { rejectUnauthorized: true }],
])('passes the address, the credentials, and sslmode=%s on to pg', (mode, ssl) => {
  expect(reveal(`${URL}?sslmode=${mode}`)).toEqual({
    host: 'db.example',
    port: 6543,
    user: 'ann',
    password: 'secret',
    database: 'shop',
    ssl,
  });
});

it('passes TLS options and a socket directory on to pg', () => {
  expect(reveal(URL, { ssl: { ca: 'own' } })).toMatchObject({ ssl: { ca: 'own' } });
  expect(reveal(URL, { path: '/sockets/.s.PGSQL.6543' })).toMatchObject({ host: '/sockets' });
});

it("doesn't pass on any settings if one of them has no equivalent in pg, such as `ssl: 'prefer'`", () => {
  for (const options of [{ ssl: 'prefer' }, { ssl: 'allow' }, { socket() {} }])
    expect(reveal(URL, options)).toBeUndefined();
  expect(reveal('postgres://ann@one.example,two.example/shop')).toBeUndefined();
});
