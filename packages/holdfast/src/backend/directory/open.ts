/** Opens the directory backend from a path or a `file:` URL. */
import type { OptionNames } from '../../model/options.ts';
import { pathOf } from '../../storage/directory-url.ts';
import type { Backend } from '../contract.ts';
import { DirectoryBackend } from './backend.ts';
import type { DirectoryOptions } from './options.ts';

export const URL_OPTIONS: OptionNames<DirectoryOptions> = {
  create: 'boolean',
  allowFuse: 'boolean',
  quotaBytes: 'number',
  ownerTimeout: true,
  clock: true,
  random: true,
};

export async function open(url: string, options: DirectoryOptions = {}): Promise<Backend> {
  return await DirectoryBackend.open(pathOf(url), options);
}
