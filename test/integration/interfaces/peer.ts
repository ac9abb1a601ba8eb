/**
 * The second process in these tests. It runs the action named in each message, and sends back the
 * result.
 */
import { guardFiles } from '../../../packages/holdfast/src/guard/file/index.ts';
import { connect } from '../../../packages/holdfast/src/index.ts';
import { webLocks } from '../../../packages/holdfast/src/integrations/web-locks/index.ts';

const locks = await connect(process.argv[2], { holder: 'peer' });

const ACTIONS = {
  /** Acquires a Web Lock, never releases it, and returns its grant. */
  hold: (name: string, mode: 'shared' | 'exclusive') =>
    new Promise<string>((resolve, reject) => {
      webLocks(locks)
        .request(name, { mode }, ({ grant }) => new Promise(() => resolve(String(grant))))
        .catch(reject);
    }),
  /** The grant is serialized, so only the guard can tell that it's stale. */
  async write(folder: string, lock: string, grant: string) {
    await using files = await guardFiles(folder, { lock, kind: 'read-write-lock' });
    await files.withFence(grant, (dir) => dir.write('file', 'peer'));
  },
};

export type Actions = typeof ACTIONS;

process.on('disconnect', () => process.exit());
process.on('message', async ([action, args]: [keyof Actions, unknown[]]) => {
  try {
    process.send!({ value: await Reflect.apply(ACTIONS[action], undefined, args) });
  } catch (error) {
    process.send!({ error: (error as { code?: string }).code ?? String(error) });
  }
});
process.send!('ready');
