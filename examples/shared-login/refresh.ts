// Refreshes a login that several processes share in one file.
import { connect } from 'holdfast';
import { guardFiles } from 'holdfast/guard/file';

const { PROVIDER_URL = 'http://127.0.0.1:8080' } = process.env;

await using hf = await connect('./locks', { ttl: '3s' });
await using login = await guardFiles('./login', { hf, lock: 'login' });

await login.withLock('login', async (files) => {
  const body = String((await files.read('refresh-token')) ?? 'first-login');
  const answer = await fetch(PROVIDER_URL, { method: 'POST', body });
  if (!answer.ok) throw new Error('the provider has ended the login');
  const next = await answer.text();
  await files.write('refresh-token', next);
});
console.log('has refreshed the login');
