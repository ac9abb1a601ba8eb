/** An in-memory kv for tests and simulations. Its data is lost when the process exits. */

import { KEY_BYTES_MAX } from 'holdfast/internal';
import { type EmbeddedKv, embeddedKv } from '../embedded.ts';
import { type EmbeddedOptions, embeddedOptions } from '../embedded-options.ts';
import { ATTACHMENT_HEAD } from '../mvcc/layout.ts';
import { MemoryStore } from './store.ts';

export function openMemoryKv(options: EmbeddedOptions = {}): Promise<EmbeddedKv> {
  return embeddedKv(
    {
      ...embeddedOptions(options, KEY_BYTES_MAX - ATTACHMENT_HEAD),
      store: new MemoryStore(),
      term: 1n,
    },
    'memory',
  );
}
