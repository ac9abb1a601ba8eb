/** `holdfast audit`: shows, verifies, exports and prunes the audit log of an authority. */
import { createHash, createPublicKey, verify } from 'node:crypto';
import { parseArgs } from 'node:util';
import { utf8 } from '../../base/bytes.ts';
import type { Auditor } from '../../engine/etcd/auditor.ts';
import { parseEtcdUrl } from '../../engine/etcd/config.ts';
import { EtcdEngine } from '../../engine/etcd/engine.ts';
import { type AuditEntry, writeEntry } from '../../model/audit/entry.ts';
import {
  type CheckedExport,
  type CheckOptions,
  checkExport,
  keyIdOf,
  readAnchor,
  writeAnchor,
  writeExport,
} from '../../model/audit/export.ts';
import { invalidArgument } from '../../model/errors.ts';
import { readSealKeys } from '../../model/seal-keys.ts';
import {
  type Command,
  checkOptionDependencies,
  runVerb,
  serverUrl,
  wholeNumber,
} from '../command.ts';
import { readFile } from '../read-file.ts';
import { saveFile } from '../save-file.ts';

const USAGE = `holdfast audit: the log of administrative acts

  holdfast audit                        the newest 100 entries
  holdfast audit verify                 that none was changed
  holdfast audit export acts.ndjson

  holdfast audit [list] [--from SEQ] [--limit N] [--json]
      shows entries, the newest 100 without --from
  holdfast audit verify [--file FILE] [--expect SEQ:HASH]… [--keys FILE]
      checks the chain of hashes up to the signed head; the exit code is 1 if an entry was changed,
      and the output names the first one; --file needs no server
  holdfast audit export FILE
      saves all entries and the signed head as lines of JSON
  holdfast audit prune --before SEQ
      removes older entries, and adds an entry with their hash; export them first
  holdfast audit certify DIR [--name NAME] [--policy FILE] [--prove SEQ --save FILE]
      adds all entries to a log in DIR, and lets the witnesses of the policy sign it; --save writes
      a proof of one entry for holdfast verify; without --policy it shows the key of the log

  --server URL         etcd://root@host:2379, with the password in HOLDFAST_PASSWORD (HOLDFAST_URL, or etcd://127.0.0.1:2379)
  --expect SEQ:HASH    a former head, which must be in the log; can be repeated
  --keys FILE          the keys that may sign the head, from holdfast seal-keys --save

Store the head that verify and export print in a place that writers of the store cannot change. Without
it, the removal of the newest entries cannot be detected.`;

const SERVER = { server: { type: 'string' } } as const;

const LIST_OPTIONS = {
  ...SERVER,
  from: { type: 'string' },
  limit: { type: 'string' },
  json: { type: 'boolean', default: false },
} as const;

const VERIFY_OPTIONS = {
  ...SERVER,
  file: { type: 'string' },
  expect: { type: 'string', multiple: true, default: [] as string[] },
  keys: { type: 'string' },
} as const;

const PRUNE_OPTIONS = { ...SERVER, before: { type: 'string' } } as const;

const CERTIFY_OPTIONS = {
  ...SERVER,
  name: { type: 'string' },
  policy: { type: 'string' },
  prove: { type: 'string' },
  save: { type: 'string' },
} as const;

const LIST_LIMIT = 100;

export const command: Command = {
  about: 'show, verify, export or prune the log of administrative acts',
  usage: USAGE,
  run: (args) =>
    runVerb({ list, verify: verifyLog, export: exportLog, prune, certify }, args, 'list'),
};

async function withAuditor<T>(
  server: string | undefined,
  work: (auditor: Auditor) => Promise<T>,
): Promise<T> {
  await using engine = await EtcdEngine.open(parseEtcdUrl(serverUrl(server)));
  return await work(engine.auditor);
}

async function list(args: readonly string[]): Promise<number> {
  const { server, from, limit, json } = parseArgs({
    args: [...args],
    options: LIST_OPTIONS,
  }).values;
  const count = limit === undefined ? LIST_LIMIT : wholeNumber('--limit', limit);
  const first = from === undefined ? undefined : wholeNumber('--from', from);
  return await withAuditor(server, async (auditor) => {
    let next = first ?? Math.max((await auditor.head()).head.seq - count + 1, 1);
    for (let left = count; left > 0; ) {
      const entries = await auditor.list(next, left);
      for (const entry of entries) console.log(json ? writeEntry(entry) : formatEntry(entry));
      if (entries.length === 0) break;
      next = entries.at(-1)!.seq + 1;
      left -= entries.length;
    }
    return 0;
  });
}

/** Formats an entry as one line: the time, the user, the act, its subject and its outcome. */
function formatEntry(entry: AuditEntry): string {
  const { seq, wallMs, era, user, certificate, address, act, subject, outcome, reason } = entry;
  const who = [user || (certificate ? `cert ${certificate}` : '-'), address].filter(Boolean);
  const how = entry.times > 1 ? `${outcome} ×${entry.times}` : outcome;
  const rest = [entry.of > 0 ? `of ${entry.of}` : '', reason].filter(Boolean).join(': ');
  const parts = [`${seq}`, new Date(wallMs).toISOString(), `era ${era}`, who.join('@'), act];
  return [...parts, subject, how, rest].filter(Boolean).map(withoutControls).join('  ');
}

/** Names come from clients, and could contain control characters for the terminal. */
function withoutControls(value: string): string {
  return value.replace(/\p{C}/gu, '·');
}

/** Reads the log up to its signed head. Later entries are not included. */
async function fetchLog(auditor: Auditor): Promise<Uint8Array> {
  const { head, first } = await auditor.head();
  const entries: AuditEntry[] = [];
  for (let next = first; next <= head.seq; ) {
    const page = (await auditor.list(next)).filter(({ seq }) => seq <= head.seq);
    if (page.length === 0) break;
    entries.push(...page);
    next = page.at(-1)!.seq + 1;
  }
  return utf8(writeExport(entries, head));
}

async function verifyLog(args: readonly string[]): Promise<number> {
  const { values } = parseArgs({ args: [...args], options: VERIFY_OPTIONS });
  const expected = values.expect.map((value) => {
    const anchor = readAnchor(value);
    if (anchor) return anchor;
    throw invalidArgument(`--expect takes SEQ:HASH, not ${value}`);
  });
  const keys = values.keys === undefined ? {} : { keys: readSealKeys(`${readFile(values.keys)}`) };
  const { file, server } = values;
  if (file !== undefined && server !== undefined) {
    throw invalidArgument('use --file or --server, not both');
  }
  const log = file === undefined ? await withAuditor(server, fetchLog) : readFile(file);
  return report(checkExport(log, { ...CRYPTO, ...keys, expected }));
}

const CRYPTO: Pick<CheckOptions, 'sha256' | 'verify'> = {
  sha256: (content) => createHash('sha256').update(content).digest(),
  verify(x, signed, signature) {
    try {
      const key = createPublicKey({ key: { kty: 'OKP', crv: 'Ed25519', x }, format: 'jwk' });
      return verify(null, signed, key, signature);
    } catch {
      return false;
    }
  },
};

function report({ fault, entries, first, head, forks, signed }: CheckedExport): number {
  for (const { seq, fromEra, toEra } of forks) {
    console.log(
      `era ${toEra} begins at entry ${seq}: the era was raised, or this store was created from a backup; later entries of era ${fromEra} are not in this log`,
    );
  }
  if (fault) {
    console.error(`entry ${fault.seq}: ${fault.why}`);
    return 1;
  }
  const from = first > 1 ? `, ${first - 1} older ones were pruned` : '';
  console.log(`${entries} entries, the chain is intact${from}`);
  console.log(`head ${writeAnchor(head)}`);
  if (signed) {
    const at = new Date(signed.wallMs).toISOString();
    console.log(`signed by ${keyIdOf(signed)} in era ${signed.era} at ${at}`);
  }
  return 0;
}

async function exportLog(args: readonly string[]): Promise<number> {
  const parsed = parseArgs({ args: [...args], options: SERVER, allowPositionals: true });
  const [target, ...more] = parsed.positionals;
  if (target === undefined || more.length > 0) {
    throw invalidArgument('name one file: holdfast audit export FILE');
  }
  const log = await withAuditor(parsed.values.server, fetchLog);
  const verdict = checkExport(log, CRYPTO);
  await saveFile(target, [log]);
  return report(verdict);
}

async function prune(args: readonly string[]): Promise<number> {
  const { server, before } = parseArgs({ args: [...args], options: PRUNE_OPTIONS }).values;
  if (before === undefined) {
    throw invalidArgument('name the first entry to keep with --before SEQ');
  }
  const seq = wholeNumber('--before', before);
  const removed = await withAuditor(server, (auditor) => auditor.prune(seq));
  console.log(`${removed} entries removed; the log begins at ${before}`);
  return 0;
}

async function certify(args: readonly string[]): Promise<number> {
  const options = { args: [...args], options: CERTIFY_OPTIONS, allowPositionals: true } as const;
  const { values, positionals } = parseArgs(options);
  const [log, ...more] = positionals;
  if (log === undefined || more.length > 0) {
    throw invalidArgument('name one directory: holdfast audit certify DIR');
  }
  checkOptionDependencies(values, { prove: 'save', save: 'prove' });
  checkOptionDependencies(values, { prove: 'policy' });
  const prove = values.prove === undefined ? undefined : wholeNumber('--prove', values.prove);
  const { certifyAudit } = await import('./certify.ts');
  await withAuditor(values.server, (auditor) =>
    certifyAudit(auditor, {
      ...values,
      log,
      name: values.name,
      policy: values.policy,
      save: values.save,
      prove,
    }),
  );
  return 0;
}
