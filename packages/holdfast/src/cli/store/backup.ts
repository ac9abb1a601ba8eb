/** `holdfast store backup`: saves a consistent snapshot of a live store to a file. */

import { createReadStream } from 'node:fs';
import { DirectoryBackend } from '../../backend/directory/backend.ts';
import { invalidArgument } from '../../model/errors.ts';
import { readBackup } from '../../storage/backup.ts';
import { pathOf } from '../../storage/directory-url.ts';
import { Command } from '../command.ts';
import { loadServerStores } from '../etcd-package.ts';
import { saveFile } from '../files/save-file.ts';
import { printResult } from '../output.ts';
import { databaseOf, isDirectory, serverUrl } from '../stores.ts';
import { isServerStore } from './open-store.ts';

export const command = new Command('backup')
  .description(`Back up a store to a file while it's in use

  holdfast store backup locks.backup                  # from a running server
  holdfast store backup locks.backup --from ./locks   # from a directory

To restore the backup, use holdfast store restore.`)
  .argument('<file>')
  .option(
    '--from <url>',
    'Server or directory to back up (default: HOLDFAST_URL, or etcd://127.0.0.1:2379)',
  )
  .option('--json', 'Output JSON, such as {"file":"locks.backup","bytes":4096}')
  .handle(async ({ file: target, ...values }) => {
    const bytes = await saveFile(target, source(serverUrl(values.from)), { verify });
    const text = `${target}: ${bytes.toLocaleString('en-US')} bytes`;
    printResult(values.json, text, { file: target, bytes });
    return 0;
  });

async function* source(from: string): AsyncGenerator<Uint8Array> {
  const database = databaseOf(from);
  if (database)
    throw invalidArgument(
      `This command can't back up ${database}. Use the database's own tools, or copy its locks with holdfast store copy URL ./locks.`,
    );
  if (!isDirectory(from) || isServerStore(from))
    return yield* (await loadServerStores()).backUp(from);
  await using backend = await DirectoryBackend.open(pathOf(from), { create: false });
  yield* backend.backup();
}

async function verify(path: string): Promise<void> {
  for await (const _ of readBackup(createReadStream(path)));
}
