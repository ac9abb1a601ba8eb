/** The engines on which the runs take place. */
import { join } from 'node:path';
import type { Context } from '../../scripts/experiment.ts';
import { utf8 } from '../../src/base/bytes.ts';
import { openFileEngine } from '../../src/engine/file/engine.ts';
import { openMemoryEngine } from '../../src/engine/memory/engine.ts';
import { fromKey } from '../../src/model/range.ts';
import { openEngine } from '../../src/open-engine.ts';
import { startEtcd } from '../../test/servers/etcd.ts';
import { startPostgres } from '../../test/servers/postgres.ts';
import type { Store } from './run.ts';

export const inMemory: Store = { open: (clock, random) => openMemoryEngine({ clock, random }) };

export function onFiles({ scratch }: Context): Store {
  let count = 0;
  return {
    open: (clock, random) => openFileEngine(join(scratch, String(count++)), { clock, random }),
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
