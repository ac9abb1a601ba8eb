/** Holds a lock while a command runs, without ending the command in time. The control of `test/experiments/one-holder/run.ts`. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { connect } from '../../../../packages/holdfast/src/client/client.ts';

const [url = '', lock = '', script = ''] = process.argv.slice(2);
const hf = await connect(url);
await hf.lock(lock).run(async () => {
  await once(spawn('sh', ['-c', script], { stdio: 'ignore' }), 'exit');
});
