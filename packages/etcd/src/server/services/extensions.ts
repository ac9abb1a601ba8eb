/** The Extensions service, which provides the Holdfast methods that etcd doesn't have. */
import { invalidArgument } from 'holdfast/backend';
import { ExtensionsService } from '../../wire/messages/methods.ts';
import type { Backend } from '../backend.ts';
import { publicKeys } from '../signing/keyring.ts';
import { signToken } from '../signing/sign-token.ts';
import { type Handler, unary } from './service.ts';

export function extensionsService(backend: Backend): Handler[] {
  return [
    unary(ExtensionsService.RaiseEpoch, async ({ epochNumber, above }, call) => {
      if (epochNumber === 0 && above === 0) {
        backend.authorizer.requireUser(call.identity);
        return { header: backend.header((await backend.kvCalls.status()).header) };
      }
      backend.requireOperator(call);
      return { header: backend.header(await backend.kv.raiseEpoch(epochNumber, { above })) };
    }),
    unary(ExtensionsService.Identify, async (_request, call) => {
      backend.authorizer.requireUser(call.identity);
      const name = await backend.backendId(call);
      return { header: backend.header((await backend.kvCalls.status()).header), name };
    }),
    unary(ExtensionsService.CheckCopy, async (_request, call) => {
      const { authorizer, access, tenants } = backend;
      // The copy by a tenant's user is the export of that tenant.
      if (authorizer.tenantOf(call.identity) !== undefined) return {};
      backend.requireOperator(call);
      const hasAccounts = access.state.users.size + access.state.roles.size > 0;
      if (!hasAccounts && !(await tenants.hasData())) return {};
      throw invalidArgument(
        'Copying through this server would leave out its users, roles, and tenants. Stop the server, and copy from its --store directly.',
      );
    }),
    unary(ExtensionsService.SignToken, async (request, call) => {
      const { header, signed, claims, validMs } = await signToken(backend, request, call);
      const { token, tenant, resource, holder, expiresAtMs: expiresMs } = claims;
      const names = { tenant, resource, holder };
      return { header: backend.header(header), signed, token, ...names, expiresMs, validMs };
    }),
    unary(ExtensionsService.RotateSigningKeys, async (request, call) => {
      backend.requireOperator(call);
      const keyring = await backend.signingKeys.rotate(request.discard);
      return {
        header: backend.header((await backend.kvCalls.status()).header),
        keyId: keyring.signing.id,
        published: publicKeys(keyring, backend.options.clock.wall()).map(({ id }) => id),
      };
    }),
  ];
}
