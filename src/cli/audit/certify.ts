/** `holdfast audit certify`: copies the audit log into a log whose checkpoints witnesses sign. */
import { utf8 } from '../../base/bytes.ts';
import type { Auditor } from '../../engine/etcd/auditor.ts';
import { type AuditEntry, writeEntry } from '../../model/audit/entry.ts';
import { invalidArgument } from '../../model/errors.ts';
import { type CertifiedLog, openLog } from '../../witness.ts';
import { readFile } from '../read-file.ts';
import { saveFile } from '../save-file.ts';

export interface CertifyOptions {
  readonly log: string;
  readonly name: string | undefined;
  readonly policy: string | undefined;
  /** The number of an entry whose proof is saved. */
  readonly prove: number | undefined;
  readonly save: string | undefined;
}

export async function certifyAudit(auditor: Auditor, options: CertifyOptions): Promise<void> {
  const { policy, prove, save } = options;
  await using log = await openLog(options.log, { name: options.name });
  await addEntries(auditor, log);
  if (policy === undefined) {
    console.log('the line for the policy file, and the key for holdfast witness --log:');
    console.log(`log ${log.key}`);
    return;
  }
  console.log(await log.certify(`${readFile(policy)}`));
  if (prove === undefined || save === undefined) return;
  const [entry] = await auditor.list(prove, 1);
  if (entry?.seq !== prove) {
    throw invalidArgument(`the server has no entry ${prove} any more`);
  }
  await saveFile(save, [utf8(await log.prove(prove - 1, writeEntry(entry)))], { mode: 0o644 });
}

/** Entry 1 of the audit log becomes entry 0 of the certified log. */
async function addEntries(auditor: Auditor, log: CertifiedLog): Promise<void> {
  for (let size = await log.size(); ; ) {
    const entries: readonly AuditEntry[] = await auditor.list(size + 1);
    if (entries.length === 0) return;
    if (entries[0]!.seq !== size + 1) {
      const why = `the entries from ${size + 1} to ${entries[0]!.seq - 1} were pruned before they were certified: begin a new log before the next pruning`;
      throw invalidArgument(why);
    }
    await log.add(entries.map(writeEntry), size);
    size += entries.length;
  }
}
