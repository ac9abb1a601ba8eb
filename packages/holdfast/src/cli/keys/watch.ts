import type { RecordUpdate, StoredRecord } from '../../backend/contract.ts';
import { whileOpen } from '../../client/limits.ts';
import { openToRead } from '../client-options.ts';
import { print, printFields } from '../output.ts';
import { waitForStopSignal } from '../signals.ts';
import { keyCommand } from './key-options.ts';

export const command = keyCommand('watch')
  .description(`Print a key's value and watch it for changes

  holdfast kv watch config/theme
  holdfast kv watch orders/ --prefix --json

Each change is printed as "put KEY VALUE" or "delete KEY", with tabs between the fields. This format escapes control
characters, so use --json if a script needs the exact keys and values.

If a key changes quickly, you may not see every value.`)
  .handle(async ({ key, prefix, json, ...values }) => {
    await using locks = await openToRead(values);
    const stopping = new AbortController();
    void waitForStopSignal().then(() => stopping.abort());
    const updates = whileOpen(locks.context, { signal: stopping.signal }, (signal) =>
      locks.context.reader.followRecords(key, signal),
    );
    for await (const change of toChanges(updates)) {
      if (!prefix && change.key !== key) continue;
      if (json) print(JSON.stringify(change));
      else printFields([change.type, change.key, ...(change.type === 'put' ? [change.value] : [])]);
    }
    return 0;
  });

type Change =
  ({ readonly type: 'put' } & StoredRecord) | { readonly type: 'delete'; readonly key: string };

/**
 * The backend resends all records after missed updates, so this filters out the ones that haven't
 * changed.
 */
async function* toChanges(updates: AsyncIterable<RecordUpdate>): AsyncGenerator<Change> {
  const versions = new Map<string, number>();
  for await (const { isWhole, records, deleted } of updates) {
    const present = new Set(records.map(({ key }) => key));
    for (const key of isWhole ? versions.keys() : deleted) {
      if (!present.has(key) && versions.delete(key)) yield { type: 'delete', key };
    }
    for (const record of records) {
      if (versions.get(record.key) !== record.version) yield { type: 'put', ...record };
      versions.set(record.key, record.version);
    }
  }
}
