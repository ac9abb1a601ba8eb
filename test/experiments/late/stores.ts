/** The engines on which the runs take place. */
import { join } from 'node:path';
import type { Context } from '../../../scripts/experiment.ts';
import { utf8 } from '../../../src/base/bytes.ts';
import { openEngine } from '../../../src/engine/open.ts';
import { openFileKv } from '../../../src/kv/file/kv.ts';
import { openMemoryKv } from '../../../src/kv/memory/kv.ts';
import { fromKey } from '../../../src/kv/model/range.ts';
import { startEtcd } from '../../support/servers/etcd.ts';
import { startPostgres } from '../../support/servers/postgres.ts';
import type { Store } from './run.ts';

export const inMemory: Store = { open: (clock, random) => openMemoryKv({ clock, random }) };

export function onFiles({ scratch }: Context): Store {
  let count = 0;
  return {
    open: (clock, random) => openFileKv(join(scratch, String(count++)), { clock, random }),
  };
}

export async function onEtcd({ cleanup }: Context): Promise<Store> {
  const server = await startEtcd();
  cleanup(() => server.stop());
  return onServer(server.url.replace('http:', 'etcd:'));
}

export async function onPostgres({ cleanup }: Context): Promise<Store> {
  const server = await startPostgres();
  cleanup(() => server.stop());
  return onServer(server.url);
}

function onServer(url: string): Store {
  return {
    isServer: true,
    async open() {
      const engine = await openEngine(url);
      await engine.txn({ success: [{ type: 'delete', ...fromKey(utf8('\0')) }] });
      return engine;
    },
  };
}
