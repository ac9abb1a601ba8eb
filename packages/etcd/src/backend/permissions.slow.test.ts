/**
 * Older etcd releases don't check permissions inside nested transactions. Tests that our batches
 * don't bypass permissions as a result.
 */
import { expect, onTestFinished, test } from 'vitest';
import { installed } from '../../../../test/support/servers/daemon.ts';
import { startEtcd } from '../../../../test/support/servers/etcd.ts';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { connect } from '../../../holdfast/src/client/client.ts';
import { prefixEnd } from '../kv/model/range.ts';
import { AuthService } from '../wire/messages/methods.ts';
import { GrpcClient } from '../wire/net/client/grpc-client.ts';

test.skipIf(!installed('etcd'))(
  'a restricted user of etcd gets only its own locks, and gets them in batches',
  async () => {
    const etcd = await startEtcd({ args: ['--bcrypt-cost', '4'] });
    onTestFinished(() => etcd.stop());
    const root = new GrpcClient({ port: etcd.port });
    onTestFinished(() => root.destroy());
    for (const name of ['root', 'ann']) {
      await root.unary(AuthService.UserAdd, { name, password: 'pw' });
      await root.unary(AuthService.RoleAdd, { name });
      await root.unary(AuthService.UserGrantRole, { user: name, role: name });
    }
    for (const key of ['orders/', '.holdfast/'].map(utf8)) {
      await root.unary(AuthService.RoleGrantPermission, {
        name: 'ann',
        perm: { permType: 2, key, rangeEnd: prefixEnd(key) },
      });
    }
    await root.unary(AuthService.AuthEnable, {});
    await using locks = await connect(`etcd://ann:pw@127.0.0.1:${etcd.port}`);
    const names = Array.from({ length: 100 }, (_, at) => (at === 5 ? 'secret' : `orders/${at}`));
    const results = await Promise.all(
      names.map((name) => locks.withLock(name, ({ token }) => token).catch(({ code }) => code)),
    );
    expect(results).toEqual(
      names.map((name) => (name === 'secret' ? 'permission-denied' : expect.any(Number))),
    );
    expect(results[98]).toBe(results[99]);
  },
);
