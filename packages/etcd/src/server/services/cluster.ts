/**
 * The Cluster service. Each server presents itself as a single-member cluster, and rejects requests
 * that need a second member with the same errors as etcd.
 */
import { HoldfastError } from 'holdfast';
import type { MemberInit } from '../../wire/messages/gen/rpc.ts';
import { ClusterService } from '../../wire/messages/methods.ts';
import { rpcError } from '../../wire/messages/status.ts';
import type { Backend } from '../backend.ts';
import { type Handler, unary } from './service.ts';

export function clusterService(backend: Backend): Handler[] {
  // etcd's responses about members have no revision.
  const header = { ...backend.header({ revision: 0, epochNumber: 0 }) };
  const self = (): MemberInit => ({
    ID: backend.memberIdentity.memberId,
    name: backend.options.name,
    peerURLs: [],
    clientURLs: [...backend.options.clientUrls()],
  });
  const requireSelf = (ID: bigint): void => {
    if (ID !== backend.memberIdentity.memberId) throw rpcError('memberNotFound');
  };
  return [
    unary(ClusterService.MemberList, async (_request, call) => {
      backend.authorizer.requireUser(call.identity);
      return { header, members: [self()] };
    }),
    unary(ClusterService.MemberAdd, async (_request, call) => {
      backend.requireOperator(call);
      throw singleMember();
    }),
    unary(ClusterService.MemberRemove, async ({ ID }, call) => {
      backend.requireOperator(call);
      requireSelf(ID);
      throw rpcError('notEnoughStarted');
    }),
    unary(ClusterService.MemberUpdate, async ({ ID }, call) => {
      backend.requireOperator(call);
      requireSelf(ID);
      throw singleMember();
    }),
    unary(ClusterService.MemberPromote, async ({ ID }, call) => {
      backend.requireOperator(call);
      requireSelf(ID);
      throw rpcError('memberNotLearner');
    }),
  ];
}

function singleMember(): HoldfastError {
  return new HoldfastError(
    'unsupported',
    'A Holdfast server is always a single-member cluster. To run several servers, use etcd as their store.',
  );
}
