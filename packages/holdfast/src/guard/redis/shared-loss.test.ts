/** Tests a guard that shares its Redis server with the locks. */
import { Redis } from 'ioredis';
import { expect, onTestFinished, test, vi } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { startRedis } from '#support/servers/redis.ts';
import { connect } from '../../client/client.ts';
import { guardRedis } from './guard.ts';

test.skipIf(!installed('redis-server'))(
  'the guard warns once if the locks are stored in Redis too',
  async () => {
    await using server = await startRedis();
    await using elsewhere = await connect('memory:');
    await using locks = await connect(server.url);
    const client = new Redis(server.url);
    onTestFinished(() => client.disconnect());
    using warn = vi.spyOn(process, 'emitWarning').mockReturnValue();
    await guardRedis(client, { locks: elsewhere });
    expect(warn).not.toHaveBeenCalled();
    await guardRedis(client, { locks });
    await guardRedis(client, { locks });
    expect(warn).toHaveBeenCalledOnce();
  },
);
