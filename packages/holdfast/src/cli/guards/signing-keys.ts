/** `holdfast server signing-keys`: rotates the keys that sign tokens. */
import { Command } from '../command.ts';
import { loadServerStores } from '../etcd-package.ts';
import { printResult } from '../output.ts';
import { serverUrl } from '../stores.ts';

export const command = new Command('signing-keys').description(`replace the signing keys

  holdfast server signing-keys rotate
  holdfast server signing-keys rotate --discard            if a key was stolen`);

const rotation = command
  .verb('rotate', 'sign with the next key from now on, which guards already know')
  .option(
    '--server <url>',
    'etcd://root@host:2379, with the password in HOLDFAST_PASSWORD (default: HOLDFAST_URL, or etcd://127.0.0.1:2379)',
  )
  .option('--json', 'print {"keyId":"…","published":[…]}')
  .option(
    '--discard',
    'for stolen keys: replaces all keys; guards refuse tokens of the old ones after five minutes at the latest',
  );
rotation.handle(rotate);

async function rotate(values: typeof rotation.values): Promise<number> {
  const { discard = false, json } = values;
  const server = serverUrl(values.server);
  const { keyId, published } = await (await loadServerStores()).rotateSigningKeys(server, {
    discard,
  });
  const text = `${keyId} signs from now on; published: ${published.join(', ')}`;
  printResult(json, text, { keyId, published });
  return 0;
}
