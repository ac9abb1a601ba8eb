/** `holdfast server seal-keys`: shows, saves and rotates the keys that seal tokens. */
import { utf8 } from '../../base/bytes.ts';
import { publicEd25519 } from '../../base/node/ed25519.ts';
import { type FetchedSealKeys, fetchSealKeys } from '../../guard/seals/fetched-seal-keys.ts';
import { type SealKeySet, sealKeySet } from '../../guard/seals/seal.ts';
import { type PublicSealKey, readSealKeys, writeSealKeys } from '../../model/seal-keys.ts';
import { Command } from '../command.ts';
import { loadServerStores } from '../etcd-package.ts';
import { readFile } from '../files/read-file.ts';
import { saveFile } from '../files/save-file.ts';
import { print, printDocument, printResult } from '../output.ts';
import { serverUrl } from '../stores.ts';

export const command = new Command('seal-keys')
  .description(`show, save or rotate the keys of sealed tokens

  holdfast server seal-keys --from http://127.0.0.1:2379 --save seal-keys.json     for guards without a connection
  holdfast server seal-keys rotate`)
  .option('--from <url>', 'the address of the server', 'http://127.0.0.1:2379')
  .option('--save <file>', 'save the public keys for guards that have no connection')
  .option('--insecure', 'allow plain HTTP to another machine');
command.handle(show);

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
  const { keyId, published } = await (await loadServerStores()).rotateSealKeys(server, { discard });
  const text = `${keyId} signs from now on; published: ${published.join(', ')}`;
  printResult(json, text, { keyId, published });
  return 0;
}

async function show({ from, save, insecure = false }: typeof command.values): Promise<number> {
  const document = writeSealKeys(publicKeys(await fetchSealKeys(from, { insecure })));
  if (save === undefined) {
    printDocument(document);
    return 0;
  }
  await saveFile(save, [utf8(`${document}\n`)], { mode: 0o644 });
  print(`${save}: ${readSealKeys(document).length} keys`);
  return 0;
}

function publicKeys({ verifiers }: SealKeySet): PublicSealKey[] {
  return [...verifiers].map(([id, key]) => ({ id, public: publicEd25519(key) }));
}

/** Reads keys from a server, or from a saved file. */
export async function sealKeysFrom(place: string): Promise<SealKeySet | FetchedSealKeys> {
  if (/^https?:/.test(place)) return await fetchSealKeys(place);
  return sealKeySet(readSealKeys(`${readFile(place)}`));
}
