/** Reads and prunes the audit log of a Holdfast server. An etcd server has none. */
import type { AuditEntry } from '../../model/audit/entry.ts';
import type { SignedHead } from '../../model/audit/export.ts';
import { AuditService } from '../../wire/messages/methods.ts';
import type { Channel } from './channel.ts';

export interface HeadNow {
  readonly head: SignedHead;
  /** The number of the oldest entry. */
  readonly first: number;
}

export interface Auditor {
  /** Entries from number `from` on, oldest first, as many as fit into one answer. */
  list(from: number, limit?: number): Promise<readonly AuditEntry[]>;
  head(): Promise<HeadNow>;
  /** Removes the entries before number `before`. Returns how many. */
  prune(before: number): Promise<number>;
}

export function createAuditor(channel: Channel): Auditor {
  return {
    async list(from, limit = 0) {
      const answer = await channel.unary(AuditService.List, { from, limit }, { effect: 'read' });
      return answer.entries as AuditEntry[];
    },
    async head() {
      const answer = await channel.unary(AuditService.Head, {}, { effect: 'read' });
      const { header: _header, first, ...head } = answer;
      return { head, first };
    },
    async prune(before) {
      const answer = await channel.unary(AuditService.Prune, { before }, { effect: 'write' });
      return answer.removed;
    },
  };
}
