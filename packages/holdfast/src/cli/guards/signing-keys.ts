/** `holdfast server signing-keys`: rotates the keys that sign tokens. */
import { Command } from '../command.ts';
import { loadServerStores } from '../etcd-package.ts';
import { printResult } from '../output.ts';
import { serverUrl } from '../stores.ts';

export const command = new Command('signing-keys').description(`Manage the keys that sign tokens

  holdfast server signing-keys rotate
  holdfast server signing-keys rotate --discard   # if a key was stolen`);

const rotation = command
  .verb(
    'rotate',
    `Switch to a new signing key

The server publishes its next public key in advance, so guards can fetch it before any tokens are signed with it.`,
  )
  .option(
    '--server <url>',
    'Server URL, such as etcd://root@host:2379, with the password in HOLDFAST_PASSWORD (default: HOLDFAST_URL, or etcd://127.0.0.1:2379)',
  )
  .option('--json', 'Output JSON, such as {"keyId":"…","published":[…]}')
  .option(
    '--discard',
    'Replace all keys because one was stolen (guards reject tokens signed with the old keys within five minutes)',
  );
rotation.handle(rotate);

async function rotate(values: typeof rotation.values): Promise<number> {
  const { discard = false, json } = values;
  const server = serverUrl(values.server);
  const { keyId, published } = await (await loadServerStores()).rotateSigningKeys(server, {
    discard,
  });
  const text = `Now signing with ${keyId}. Published keys: ${published.join(', ')}`;
  printResult(json, text, { keyId, published });
  return 0;
}
