/** A common interface for writing to both directory formats, so a test can run on either. */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { type InternalFileOptions, openFileKv } from '../../../../packages/etcd/src/kv/file/kv.ts';
import { text, utf8 } from '../../../../packages/holdfast/src/base/bytes.ts';
import {
  FORMAT_NAMES,
  type FormatName,
} from '../../../../packages/holdfast/src/storage/file/format.ts';
import type { Context, Experiment, Report, Results } from '../../../../scripts/experiment.ts';
import { LocksWriter } from './locks-writer.ts';

export interface FormatContext extends Context {
  readonly format: FormatName;
}

/** The owner of a store. It does not open the store again after a failure. */
export interface Subject {
  /** Returns the revision or the version of the write. */
  put(index: number, padding?: string): Promise<number>;
  /** The revision of every put in the store, by index. */
  history(): Promise<Map<number, number>>;
  backup(): Promise<Uint8Array>;
  close(): Promise<void>;
}

/** Leaves as much room for batches as the small segments that experiments give a server. */
const SMALL_SEGMENT_BYTES = 108_544;

/** Runs an experiment on each format, or on that of `--format`. */
export function inEachFormat(run: (context: FormatContext) => Promise<Report>): Experiment['run'] {
  return async (context) => {
    const formats = FORMAT_NAMES.filter((name) => (context.options.format ?? name) === name);
    if (formats.length === 0) throw new Error(`--format is one of ${FORMAT_NAMES.join(', ')}`);
    const reports: Report[] = [];
    for (const format of formats) {
      const scratch = join(context.scratch, format);
      mkdirSync(scratch);
      reports.push(await run({ ...context, scratch, format }));
    }
    const merge = (part: 'results' | 'control'): Results =>
      Object.fromEntries(
        reports.flatMap((report, i) =>
          Object.entries(report[part]).map(([name, value]) => [`${formats[i]}: ${name}`, value]),
        ),
      );
    const broke = reports.every(({ control }) => control.broke === true);
    return {
      ok: reports.every(({ ok }) => ok),
      results: merge('results'),
      control: { ...merge('control'), broke },
    };
  };
}

export function openSubject(
  format: FormatName,
  path: string,
  options: InternalFileOptions = {},
): Promise<Subject> {
  return format === 'server' ? openServer(path, options) : openLocks(path, options);
}

async function openLocks(
  path: string,
  { requestBytesMax: _, segmentBytes, ...options }: InternalFileOptions,
): Promise<Subject> {
  const writer = await LocksWriter.open(path, {
    ...options,
    segmentBytes: segmentBytes && SMALL_SEGMENT_BYTES,
  });
  return {
    put: (index, padding = '') => writer.write(`key/${index}`, padding),
    history: () => writer.versions('key/'),
    async backup() {
      const chunks: Buffer[] = [];
      for await (const chunk of writer.owner.follow('backup', '', writer.owner.lost))
        chunks.push(Buffer.from(chunk, 'base64'));
      return Buffer.concat(chunks);
    },
    close: () => writer.close(),
  };
}

async function openServer(path: string, options: InternalFileOptions): Promise<Subject> {
  const kv = await openFileKv(path, {
    retainRevisions: 0,
    retainBytes: 0,
    quotaBytes: 0,
    ...options,
  });
  return {
    async put(index, padding = '') {
      const [key, value] = [utf8(`key/${index % 50}`), utf8(`${index} ${padding}`)];
      return (await kv.txn({ success: [{ type: 'put', key, value }] })).header.revision;
    },
    async history() {
      const history = new Map<number, number>();
      const everything = { key: utf8('key/'), end: utf8('key0') };
      const { header, count } = await kv.range({ ...everything, countOnly: true });
      for await (const batch of count > 0 ? kv.watch({ ...everything, startRevision: 1 }) : []) {
        for (const event of batch.events)
          history.set(Number.parseInt(text(event.kv.value), 10), event.kv.modRevision);
        if (batch.header.revision >= header.revision) break;
      }
      // A full disk raises an alarm, which would refuse the next put until an operator clears it.
      await kv.operator.disarm('no-space');
      return history;
    },
    backup: () => buffer(kv.operator.backup()),
    close: () => kv.close(),
  };
}
