import type { Kv } from '../../kv/contract.ts';
import { EMBEDDED_OPTIONS } from '../../kv/embedded-options.ts';
import { openFileKv } from '../../kv/file/kv.ts';
import type { OptionNames } from '../../model/options.ts';
import { pathOf } from '../../storage/directory-url.ts';
import { MultiProcessEngine, type MultiProcessOptions } from './multi-process-engine.ts';

export interface FileUrlOptions extends MultiProcessOptions {
  /** Fail if another process owns the directory, instead of sharing it. @default false */
  readonly exclusive?: boolean | undefined;
}

export const URL_OPTIONS: OptionNames<FileUrlOptions> = {
  ...EMBEDDED_OPTIONS,
  create: 'boolean',
  allowFuse: 'boolean',
  ownerTimeout: true,
  exclusive: 'boolean',
};

export async function open(url: string, options: FileUrlOptions = {}): Promise<Kv> {
  const { exclusive = false, ...rest } = options;
  if (exclusive) return await openFileKv(pathOf(url), rest);
  return await MultiProcessEngine.open(pathOf(url), rest);
}
