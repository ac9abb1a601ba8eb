/** Atomically saves downloaded data to a file. */
import { randomBytes } from 'node:crypto';
import { open, rename, rm } from 'node:fs/promises';
import { dirname } from 'node:path';
import { syncDirectory } from '../../base/node/directories.ts';

interface SaveOptions {
  readonly mode?: number;
  /** Checks the temporary file before it's renamed, and throws if it's unusable. */
  readonly verify?: (path: string) => Promise<void>;
}

/**
 * Writes to a temporary file and renames it, so that `target` is never incomplete. Resolves to the
 * number of bytes once the file is durable.
 */
export async function saveFile(
  target: string,
  chunks: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  { mode = 0o600, verify }: SaveOptions = {},
): Promise<number> {
  const part = `${target}.${randomBytes(4).toString('hex')}.part`;
  const file = await open(part, 'wx', mode);
  let bytes = 0;
  try {
    for await (const chunk of chunks) {
      // Unlike `write`, `writeFile` continues after a partial write, so it detects a full disk.
      await file.writeFile(chunk);
      bytes += chunk.length;
    }
    await file.sync();
    await verify?.(part);
    await rename(part, target);
    await syncDirectory(dirname(target));
    return bytes;
  } catch (error) {
    await rm(part, { force: true });
    throw error;
  } finally {
    await file.close();
  }
}
