/** Opens the engine for `memory:` URLs. */
import type { OptionNames } from '../../model/options.ts';
import type { Kv } from '../contract.ts';
import { EMBEDDED_OPTIONS, type EmbeddedOptions } from '../embedded-options.ts';
import { openMemoryKv } from './kv.ts';

export const URL_OPTIONS: OptionNames<EmbeddedOptions> = EMBEDDED_OPTIONS;

export function open(_url: string, options: EmbeddedOptions = {}): Promise<Kv> {
  return openMemoryKv(options);
}
