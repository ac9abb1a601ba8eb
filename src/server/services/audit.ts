/** The Audit service, for operators: lists entries, signs the head of the log, and prunes it. */
import { toHex } from '../../base/bytes.ts';
import { encodeHeadForSigning } from '../../model/audit/export.ts';
import { HoldfastError } from '../../model/errors.ts';
import { AuditService } from '../../wire/messages/methods.ts';
import type { AuditLog } from '../audit/log.ts';
import type { Backend } from '../backend.ts';
import type { Call } from '../call.ts';
import { type Handler, unary } from './service.ts';

/** Entries are short, so a response with this many stays far below the message limit. */
const ENTRIES_MAX = 500;

export function auditService(backend: Backend): Handler[] {
  const log = (call: Call): AuditLog => {
    backend.requireOperator(call);
    if (backend.audit.log) return backend.audit.log;
    throw new HoldfastError('unsupported', 'this server keeps no audit log');
  };
  return [
    unary(AuditService.List, async ({ from, limit }, call) => {
      const { head, header } = await log(call).head();
      const most = limit > 0 ? Math.min(limit, ENTRIES_MAX) : ENTRIES_MAX;
      const entries = await log(call).entries(Math.max(from, head.first), most);
      return { header: backend.header(header), entries };
    }),
    unary(AuditService.Head, async (_request, call) => {
      const auditLog = log(call);
      // This call may create the key, which adds an entry. So the head is read after it.
      const signer = await backend.sealKeys.signer();
      const { head, header } = await auditLog.head();
      const { revision, era } = header;
      const { seq, hash, first } = head;
      const wallMs = Math.floor(backend.options.clock.wall());
      const statement = { seq, hash, era, revision, wallMs, key: signer.publicKey };
      const signature = toHex(signer.sign(encodeHeadForSigning(statement)));
      return { header: backend.header(header), ...statement, signature, first };
    }),
    unary(AuditService.Prune, async ({ before }, call) => {
      const removed = await log(call).prune(before, backend.audit.actor(call));
      return { header: backend.header((await backend.reads.status()).header), removed };
    }),
  ];
}
