// Adds an amount to a balance that's stored in a file. It's safe to run many copies at once.
import { connect, HoldfastError } from 'holdfast';
import { guardFiles } from 'holdfast/guard/file';

const amount = Number(process.argv[2] ?? 30);
const locks = await connect('./locks', { ttl: '2s' });
const account = await guardFiles('./account', { locks, lock: 'account' });

const deposit = () =>
  account.withLock('account', async (files, { token }) => {
    const balance = Number((await files.read('balance')) ?? 100);
    console.log(`has token ${token}, and reads ${balance}`);
    await files.write('balance', String(balance + amount));
    console.log(`writes ${balance + amount}`);
  });

try {
  await deposit();
} catch (error) {
  if (!HoldfastError.is(error, 'stale-token')) throw error;
  // The guard rejected our only write, so it's safe to start over.
  console.log(`is rejected: ${error.message}`);
  await deposit();
} finally {
  await account.close();
  await locks.close();
}
