/** Opens the engine of `./path` and `file:` URLs. */
import type { OptionNames } from '../../model/options.ts';
import { pathOf } from '../../storage/directory-url.ts';
import type { Engine } from '../contract.ts';
import { DirectoryEngine } from './engine.ts';
import type { DirectoryOptions } from './options.ts';

export const URL_OPTIONS: OptionNames<DirectoryOptions> = {
  create: 'boolean',
  allowFuse: 'boolean',
  quotaBytes: 'number',
  ownerTimeout: true,
  clock: true,
  random: true,
};

export async function open(url: string, options: DirectoryOptions = {}): Promise<Engine> {
  return await DirectoryEngine.open(pathOf(url), options);
}
