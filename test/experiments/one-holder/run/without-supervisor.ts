/** Holds a lock while a command runs, without ending the command in time. The control of `test/experiments/one-holder/run.ts`. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { connect } from '../../../../packages/holdfast/src/client/client.ts';

const [url = '', lock = '', script = ''] = process.argv.slice(2);
const locks = await connect(url);
await locks.withLock(lock, async () => {
  await once(spawn('sh', ['-c', script], { stdio: 'ignore' }), 'exit');
});
