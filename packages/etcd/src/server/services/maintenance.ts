/** The Maintenance service, which handles status, alarms, checksums, and snapshots. */
import { createHash } from 'node:crypto';
import { HoldfastError } from 'holdfast';
import type { Operator } from '../../kv/contract.ts';
import { ALARM_NAMES, type AlarmName } from '../../kv/model/status.ts';
import {
  AlarmAction,
  type AlarmMemberInit,
  type AlarmRequest,
  AlarmType,
  type SnapshotResponseInit,
} from '../../wire/messages/gen/rpc.ts';
import { MaintenanceService } from '../../wire/messages/methods.ts';
import { rpcError } from '../../wire/messages/status.ts';
import type { Backend } from '../backend.ts';
import type { Call } from '../call.ts';
import { type Handler, stream, unary } from './service.ts';

const ALARM_TYPES: Readonly<Record<AlarmName, keyof typeof AlarmType>> = {
  'no-space': 'NOSPACE',
  corrupt: 'CORRUPT',
};

export function maintenanceService(backend: Backend): Handler[] {
  const operatorOf = (call: Call): Operator => {
    const found = backend.kvCalls.operator(call);
    if (found) return found;
    throw new HoldfastError(
      'unsupported',
      "This server can't run that operation on the store behind it. Use the store's own tools instead.",
    );
  };
  const header = async (): Promise<ReturnType<Backend['header']>> =>
    backend.header((await backend.kvCalls.status()).header);
  return [
    unary(MaintenanceService.Status, (_request, call) => status(backend, call)),
    unary(MaintenanceService.Alarm, async (request, call) => {
      if (request.action === AlarmAction.GET) backend.authorizer.requireUser(call.identity);
      else backend.requireOperator(call);
      const alarms = await alarm(backend, request, () => operatorOf(call));
      return { header: await header(), alarms };
    }),
    unary(MaintenanceService.Defragment, async (_request, call) => {
      // Nothing to do: the stores reuse free space without it.
      backend.requireOperator(call);
      return {};
    }),
    unary(MaintenanceService.Hash, async (_request, call) => {
      backend.requireOperator(call);
      const { hash } = await operatorOf(call).hash();
      return { header: await header(), hash };
    }),
    unary(MaintenanceService.HashKV, async (request, call) => {
      backend.requireOperator(call);
      const { hash, revision, compactRevision } = await operatorOf(call).hash(request.revision);
      const own = backend.header({ ...(await backend.kvCalls.status()).header, revision });
      return { header: own, hash, compactRevision, hashRevision: revision };
    }),
    unary(MaintenanceService.MoveLeader, async (_request, call) => {
      backend.requireOperator(call);
      throw rpcError('badTransferee');
    }),
    unary(MaintenanceService.Downgrade, async (_request, call) => {
      backend.requireOperator(call);
      throw rpcError('invalidDowngradeTarget');
    }),
    stream(MaintenanceService.Snapshot, (_requests, call) => snapshot(backend, call, operatorOf)),
  ];
}

async function status(backend: Backend, call: Call): Promise<object> {
  backend.authorizer.requireUser(call.identity);
  const found = await backend.kvCalls.status();
  const header = backend.header(found.header);
  const index = found.header.revision;
  return {
    header,
    // Clients choose features by the version of etcd.
    version: EMULATED_VERSION,
    storageVersion: STORAGE_VERSION,
    dbSizeQuota: found.quotaBytes,
    dbSize: found.sizeBytes,
    dbSizeInUse: found.sizeInUseBytes,
    leader: found.leader,
    raftIndex: index,
    raftAppliedIndex: index,
    raftTerm: header.raftTerm,
    errors: found.alarms.map(
      (name) => `memberID:${backend.memberIdentity.memberId} alarm:${ALARM_TYPES[name]} `,
    ),
  };
}

/** The etcd release that this server is compatible with. */
export const EMULATED_VERSION = '3.5.33';
const STORAGE_VERSION = '3.5.0';

async function alarm(
  backend: Backend,
  request: AlarmRequest,
  operatorOf: () => Operator,
): Promise<AlarmMemberInit[]> {
  const { memberId } = backend.memberIdentity;
  const names = ALARM_NAMES.filter(
    (name) => request.alarm === AlarmType.NONE || request.alarm === AlarmType[ALARM_TYPES[name]],
  );
  const { alarms } = await backend.kvCalls.status();
  const raised = names.filter((name) => alarms.includes(name));
  const members = (list: readonly AlarmName[]): AlarmMemberInit[] =>
    list.map((name) => ({ memberID: memberId, alarm: AlarmType[ALARM_TYPES[name]] }));
  switch (request.action) {
    case AlarmAction.ACTIVATE:
      if (request.alarm === AlarmType.NONE) return [];
      for (const name of names) await operatorOf().arm(name);
      return members(names);
    case AlarmAction.DEACTIVATE:
      for (const name of raised) await operatorOf().disarm(name);
      return members(raised);
    default:
      return members(raised);
  }
}

/**
 * Streams a backup, followed by its SHA-256 digest, which etcd's tools append to a saved snapshot.
 * The size is not known in advance, so `remainingBytes` is 1 until the last message.
 */
async function* snapshot(
  backend: Backend,
  call: Call,
  operatorOf: (call: Call) => Operator,
): AsyncGenerator<SnapshotResponseInit> {
  backend.requireOperator(call);
  const digest = createHash('sha256');
  // Each part is authorized again, because the role may be revoked during the stream.
  for await (const blob of operatorOf(call).backup()) {
    digest.update(blob);
    yield { blob, remainingBytes: 1, version: EMULATED_VERSION };
  }
  yield { blob: new Uint8Array(digest.digest()), remainingBytes: 0, version: EMULATED_VERSION };
}
