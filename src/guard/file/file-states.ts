/** Hashes the files of a directory. A file that has not changed since the last time is not read again. */
import { createHash } from 'node:crypto';
import { createReadStream, existsSync, lstatSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { pipeline } from 'node:stream/promises';
import type { Clock } from '../../base/clock.ts';
import { HoldfastError } from '../../model/errors.ts';
import { PROBE_PREFIX } from './changes.ts';

/** Timestamps are coarse: within this time, a file can change twice and keep the same `ctime`. */
const SETTLED_MS = 1_000;

export interface FileState {
  readonly name: string;
  readonly sizeBytes: number;
  /** Of the content, in hex. */
  readonly sha256: string;
}

interface CachedState {
  /** Inode, size and `ctime`. Empty if the file had changed within the last `SETTLED_MS`. */
  readonly version: string;
  readonly state: FileState;
}

export class FileStates {
  readonly #root: string;
  readonly #clock: Clock;
  #known: ReadonlyMap<string, CachedState> = new Map();

  constructor(root: string, clock: Clock) {
    this.#root = root;
    this.#clock = clock;
  }

  /** The plain files directly in the directory, sorted by name. They must not change meanwhile. */
  async read(): Promise<readonly FileState[]> {
    const files = readdirSync(this.#root, { withFileTypes: true }).filter(
      (entry) =>
        // Another process that opens the directory briefly creates a probe file.
        entry.isFile() && !entry.name.startsWith(PROBE_PREFIX),
    );
    const found = new Map<string, CachedState>();
    for (const name of files.map((file) => file.name).sort()) {
      // Node.js decodes invalid UTF-8 in a name as U+FFFD, and then cannot find the file under that name.
      if (name.includes('\uFFFD') && !existsSync(join(this.#root, name))) throw notUtf8(name);
      const { ino, size, ctimeNs, ctimeMs } = lstatSync(join(this.#root, name), { bigint: true });
      const isSettled = this.#clock.wall() - Number(ctimeMs) > SETTLED_MS;
      const version = isSettled ? [ino, size, ctimeNs].join(' ') : '';
      const known = this.#known.get(name);
      const state =
        version !== '' && known?.version === version
          ? known.state
          : await this.#hash(name, Number(size));
      found.set(name, { version, state });
    }
    this.#known = found;
    return [...found.values()].map(({ state }) => state);
  }

  async #hash(name: string, sizeBytes: number): Promise<FileState> {
    const hash = createHash('sha256');
    await pipeline(createReadStream(join(this.#root, name)), hash);
    return { name, sizeBytes, sha256: hash.digest('hex') };
  }
}

function notUtf8(name: string): HoldfastError {
  const text = `the name of the file ${JSON.stringify(name)} is not valid UTF-8: rename it`;
  return new HoldfastError('unsupported', text);
}
