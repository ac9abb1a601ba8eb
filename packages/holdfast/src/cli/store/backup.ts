/** `holdfast store backup`: saves a consistent snapshot of a live directory to a file. */

import { createReadStream } from 'node:fs';
import { DirectoryBackend } from '../../backend/directory/backend.ts';
import { invalidArgument } from '../../model/errors.ts';
import { readBackup } from '../../storage/backup.ts';
import { pathOf } from '../../storage/directory-url.ts';
import { urlOf } from '../client-options.ts';
import { Command } from '../command.ts';
import { saveFile } from '../files/save-file.ts';
import { printResult } from '../output.ts';
import { isDirectory, isEtcd } from '../stores.ts';

export const command = new Command('backup')
  .description(`Back up a directory's store to a file while it's in use

  holdfast store backup locks.backup --from ./locks

To restore the backup, use holdfast store restore. To back up a database, Redis, or etcd, use their own tools.`)
  .argument('<file>')
  .option(
    '--from <url>',
    'Directory to back up (default: HOLDFAST_URL, or a local per-user directory)',
  )
  .option('--json', 'Output JSON, such as {"file":"locks.backup","bytes":4096}')
  .handle(async ({ file: target, ...values }) => {
    const bytes = await saveFile(target, source(urlOf({ url: values.from })), { verify });
    const text = `${target}: ${bytes.toLocaleString('en-US')} bytes`;
    printResult(values.json, text, { file: target, bytes });
    return 0;
  });

async function* source(from: string): AsyncGenerator<Uint8Array> {
  if (!isDirectory(from)) {
    const tool = isEtcd(from) ? 'etcdctl snapshot save' : "the database's own tools";
    throw invalidArgument(
      `This command can only back up a directory. Use ${tool}, or copy the locks with holdfast store copy URL ./locks.`,
    );
  }
  await using backend = await DirectoryBackend.open(pathOf(from), { create: false });
  yield* backend.backup();
}

async function verify(path: string): Promise<void> {
  for await (const _ of readBackup(createReadStream(path)));
}
