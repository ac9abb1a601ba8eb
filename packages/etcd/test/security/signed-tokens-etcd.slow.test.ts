/** Tests signed tokens on a real etcd, with two servers in front of it and without a server. */
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { installed } from '../../../../test/support/servers/daemon.ts';
import { type Etcd, startEtcd } from '../../../../test/support/servers/etcd.ts';
import { connect } from '../../../holdfast/src/client/client.ts';
import { fetchSigningKeys } from '../../../holdfast/src/guard/signed-tokens/fetched-signing-keys.ts';
import { verifySignedToken } from '../../../holdfast/src/guard/signed-tokens/signed-token.ts';
import type { Kv } from '../../src/kv/contract.ts';
import { openKv } from '../../src/kv/open.ts';
import { type RunningServer, serve } from '../../src/server/serve.ts';

describe.skipIf(!installed('etcd'))('before an etcd', () => {
  let etcd: Etcd;
  const stores: Kv[] = [];
  const servers: RunningServer[] = [];

  beforeAll(async () => {
    etcd = await startEtcd();
    for (let at = 0; at < 2; at++) {
      const kv = await openKv(`etcd://127.0.0.1:${etcd.port}`);
      stores.push(kv);
      servers.push(await serve({ kv, listen: { port: 0 } }));
    }
  });

  afterAll(async () => {
    for (const server of servers) await server.close();
    for (const kv of stores) await kv.close();
    await etcd?.stop();
  });

  test('two servers sign as one backend, even after one of them rotates the keys', async () => {
    const [a, b] = servers as [RunningServer, RunningServer];
    const keys = await fetchSigningKeys(b.url);
    const locks = await connect(`etcd://127.0.0.1:${a.port}`);
    const grant = await locks.acquire('orders/42');
    const before = await grant.signedToken();
    const other = await openKv(`etcd://127.0.0.1:${b.port}`);
    const { keyId } = await other.tokenSigner!.rotate();
    const after = await grant.signedToken({ refresh: true });
    expect(after.signed.split('.')[1]).toBe(keyId);
    for (const { signed, token } of [before, after]) {
      const claims = verifySignedToken(keys, signed, { resource: 'orders/42', token }, Date.now());
      expect(claims.token).toBe(grant.token);
    }
    await locks.close();
    await other.close();
  });

  test('a server signs the lock request of a client that is connected to etcd directly', async () => {
    const plain = await connect(`etcd://127.0.0.1:${etcd.port}`);
    const grant = await plain.acquire('orders/43');
    const locks = await connect(`etcd://127.0.0.1:${servers[0]!.port}`);
    const { lockRequest, token, session } = grant;
    const signedToken = await locks.backend.signToken!(session.id, lockRequest.holds[0]!);
    expect(signedToken).toMatchObject({ token, resource: 'orders/43' });
    // etcd itself cannot sign tokens.
    await expect(grant.signedToken()).rejects.toMatchObject({ code: 'unsupported' });
    await plain.close();
    await locks.close();
  });
});
