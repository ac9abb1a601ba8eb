/**
 * The administrative methods, and what the audit log records of a request to each. An entry holds
 * only the fields that are selected here: no password, no token, no value.
 *
 *   in-transaction   the method runs one transaction, and its service adds the entry to that transaction
 *   around           the method is not a transaction: one entry is written before it and one after it
 *   denials          the method changes nothing: only refused calls are recorded
 */
import { type Bytes, printable } from '../../base/bytes.ts';
import type { Method } from '../../wire/messages/descriptor.ts';
import { AlarmAction, AlarmType } from '../../wire/messages/gen/rpc.ts';
import {
  AuditService,
  AuthorityService,
  AuthService,
  ClusterService,
  KVService,
  LeaseService,
  MaintenanceService,
} from '../../wire/messages/methods.ts';
import type { RequestOf } from '../services/service.ts';

export type ActKind = 'in-transaction' | 'around' | 'denials';

export interface Act {
  readonly kind: ActKind;
  readonly act: string;
  readonly subject: string;
  /** The act may free space, so it also runs when the store is too full for its entry. */
  readonly remedy: boolean;
}

/** Returns undefined if the request needs no entry. */
type Describe = (request: never) => Act | undefined;

const DESCRIBE_BY_PATH = new Map<string, Describe>();

function audit<M extends Method>(
  method: M,
  kind: ActKind,
  name: string | ((request: RequestOf<M>) => string | undefined),
  { subject = () => '', remedy = false }: Details<RequestOf<M>> = {},
): void {
  const describe = (request: RequestOf<M>): Act | undefined => {
    const act = typeof name === 'string' ? name : name(request);
    return act === undefined ? undefined : { kind, act, subject: subject(request), remedy };
  };
  DESCRIBE_BY_PATH.set(method.path, describe as Describe);
}

interface Details<T> {
  readonly subject?: (request: T) => string;
  readonly remedy?: boolean;
}

audit(AuthService.AuthEnable, 'in-transaction', 'auth.enable');
audit(AuthService.AuthDisable, 'in-transaction', 'auth.disable');
audit(AuthService.UserAdd, 'in-transaction', 'user.add', { subject: ({ name }) => name });
audit(AuthService.UserDelete, 'in-transaction', 'user.delete', { subject: ({ name }) => name });
audit(AuthService.UserChangePassword, 'in-transaction', 'user.password', {
  subject: ({ name }) => name,
});
audit(AuthService.UserGrantRole, 'in-transaction', 'user.grant-role', {
  subject: ({ user, role }) => `${user} ${role}`,
});
audit(AuthService.UserRevokeRole, 'in-transaction', 'user.revoke-role', {
  subject: ({ name, role }) => `${name} ${role}`,
});
audit(AuthService.RoleAdd, 'in-transaction', 'role.add', { subject: ({ name }) => name });
audit(AuthService.RoleDelete, 'in-transaction', 'role.delete', { subject: ({ role }) => role });
audit(AuthService.RoleGrantPermission, 'in-transaction', 'role.grant-permission', {
  subject: ({ name, perm }) =>
    `${name} ${perm ? `${RIGHTS[perm.permType] ?? perm.permType} ${rangeOf(perm.key, perm.rangeEnd)}` : ''}`,
});
audit(AuthService.RoleRevokePermission, 'in-transaction', 'role.revoke-permission', {
  subject: ({ role, key, rangeEnd }) => `${role} ${rangeOf(key, rangeEnd)}`,
});
audit(AuthService.AuthStatus, 'denials', 'auth.status');
audit(AuthService.UserList, 'denials', 'user.list');
audit(AuthService.RoleList, 'denials', 'role.list');

audit(AuthorityService.RaiseEra, 'around', ({ era }) => (era === 0 ? undefined : 'era.raise'), {
  subject: ({ era }) => `at least ${era}`,
});
audit(AuthorityService.RotateSealKeys, 'in-transaction', ({ discard }) =>
  discard ? 'seal-keys.discard' : 'seal-keys.rotate',
);

audit(KVService.Compact, 'around', 'store.compact', {
  subject: ({ revision }) => `before revision ${revision}`,
  remedy: true,
});
audit(MaintenanceService.Alarm, 'around', ({ action }) => ALARM_ACTS[action], {
  subject: ({ alarm }) => ALARM_NAMES[alarm] ?? String(alarm),
  remedy: true,
});
audit(MaintenanceService.Defragment, 'around', 'store.defragment', { remedy: true });
audit(MaintenanceService.Snapshot, 'around', 'store.snapshot', { remedy: true });
audit(MaintenanceService.Hash, 'denials', 'store.hash');
audit(MaintenanceService.HashKV, 'denials', 'store.hash');
audit(MaintenanceService.MoveLeader, 'denials', 'member.move-leader');
audit(MaintenanceService.Downgrade, 'denials', 'store.downgrade');
audit(ClusterService.MemberAdd, 'denials', 'member.add');
audit(ClusterService.MemberRemove, 'denials', 'member.remove');
audit(ClusterService.MemberUpdate, 'denials', 'member.update');
audit(ClusterService.MemberPromote, 'denials', 'member.promote');
audit(LeaseService.LeaseLeases, 'denials', 'lease.list');
audit(AuditService.List, 'denials', 'audit.list');
audit(AuditService.Head, 'denials', 'audit.head');
// A successful prune writes its own entry, which replaces the removed ones.
audit(AuditService.Prune, 'denials', 'audit.prune');

const RIGHTS: readonly string[] = ['read', 'write', 'readwrite'];

const ALARM_ACTS: Readonly<Record<number, string>> = {
  [AlarmAction.ACTIVATE]: 'alarm.raise',
  [AlarmAction.DEACTIVATE]: 'alarm.end',
};

const ALARM_NAMES: Readonly<Record<number, string>> = {
  [AlarmType.NONE]: 'all',
  [AlarmType.NOSPACE]: 'no-space',
  [AlarmType.CORRUPT]: 'corrupt',
};

function rangeOf(key: Bytes, end: Bytes): string {
  return end.length === 0 ? printable(key) : `[${printable(key)}, ${printable(end)})`;
}

/** Whether some requests of this method are recorded. */
export function isAuditedMethod({ path }: Method): boolean {
  return DESCRIBE_BY_PATH.has(path);
}

export function describeAct({ path }: Method, request: object): Act | undefined {
  return DESCRIBE_BY_PATH.get(path)?.(request as never);
}
