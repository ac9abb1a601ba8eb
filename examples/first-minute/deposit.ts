// Adds an amount to a balance in a file. Any number of these programs may run at once.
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
  // The only write was refused, so it is safe to begin again.
  console.log(`is refused: ${error.message}`);
  await deposit();
} finally {
  await account.close();
  await locks.close();
}
