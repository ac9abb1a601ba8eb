/**
 * The Auth service, which handles users, roles, and logins. The rules live in `access/users.ts`.
 */

import { HoldfastError } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import { LAST_TOKEN_HEADER } from '../../kv/model/login-header.ts';
import type { Method } from '../../wire/messages/descriptor.ts';
import type { Permission as WirePermission } from '../../wire/messages/gen/auth.ts';
import type { AuthUserAddRequest } from '../../wire/messages/gen/rpc.ts';
import { AuthService } from '../../wire/messages/methods.ts';
import { rpcError } from '../../wire/messages/status.ts';
import type { Attempt } from '../access/login-throttle.ts';
import { PASSWORD_LENGTH_MAX, PASSWORD_LENGTH_MIN } from '../access/passwords.ts';
import type { Permission, PermissionType } from '../access/permission.ts';
import * as users from '../access/users.ts';
import type { Backend } from '../backend.ts';
import type { Call } from '../call.ts';
import { type Handler, type RequestOf, type UnaryHandler, unary } from './service.ts';

/** etcd sends this message without its usual prefix, `etcdserver: `. */
const NO_PASSWORD_USER = 'auth: authentication failed, password was given for no password user';

/** Estimated memory of a login that waits for its turn. */
const LOGIN_BYTES = 4_096;

const TYPES: readonly PermissionType[] = ['read', 'write', 'readwrite'];

type Transition = (state: users.AccessState) => users.AccessState;
type HeaderOnly = { readonly header: ReturnType<Backend['header']> };

export function authService(backend: Backend): Handler[] {
  const header = async (): Promise<HeaderOnly> => ({
    header: backend.header((await backend.kvCalls.status()).header),
  });
  const commit = async (call: Call, transition: Transition): Promise<void> => {
    backend.requireOperator(call);
    const allowed: Transition = (state) => {
      // Checked again, because another operator may have deleted the caller in between.
      backend.requireOperator(call);
      return transition(state);
    };
    await backend.access.commit(allowed);
  };
  /** Stores an operator's change. A permission that it revokes ends before the response is sent. */
  const change = async (call: Call, transition: Transition): Promise<HeaderOnly> => {
    await commit(call, transition);
    await backend.access.settled();
    return header();
  };
  /** A deleted user still has leases if the server stopped during the deletion. */
  const revokeLeftoverLeases = async (call: Call, name: string): Promise<void> => {
    backend.requireOperator(call);
    await backend.access.reload();
    if (!backend.access.state.users.has(name)) await backend.leaseOwners.revokeAll(name);
  };
  /** A method that only changes users and roles. */
  const changing = <M extends Method>(
    method: M,
    transition: (state: users.AccessState, request: RequestOf<M>) => users.AccessState,
  ): Handler => {
    const run = (request: RequestOf<M>, call: Call): Promise<HeaderOnly> =>
      change(call, (state) => transition(state, request));
    return { kind: 'unary', method, run: run as UnaryHandler['run'] };
  };
  return [
    changing(AuthService.AuthEnable, users.enable),
    changing(AuthService.AuthDisable, (state) => {
      if (backend.options.needsAccessControl) throw needsAccessControl();
      return users.disable(state);
    }),
    unary(AuthService.AuthStatus, async (_request, call) => {
      backend.requireOperator(call);
      const { enabled, revision } = backend.access.state;
      return { ...(await header()), enabled, authRevision: revision };
    }),
    unary(AuthService.Authenticate, async ({ name, password }, call) => {
      if (!call.countBytesUntilEnd(LOGIN_BYTES)) throw rpcError('tooManyRequests');
      const { address, connection, signal } = call;
      const hasEarlierToken = await hasLoggedInBefore(backend, name, call);
      const attempt = { name, password, address, connection, signal, hasEarlierToken };
      const token = await logIn(backend, attempt).catch((error: unknown) => {
        logRefusedLogin(backend, { name, call }, error);
        throw error;
      });
      return { ...(await header()), token };
    }),
    unary(AuthService.UserAdd, async (request, call) => {
      backend.requireOperator(call);
      const user = await newUser(backend, request);
      await revokeLeftoverLeases(call, user.name);
      return change(call, (state) => users.addUser(state, user));
    }),
    unary(AuthService.UserGet, async ({ name }, call) => {
      backend.authorizer.authorizeShowUser(call.identity, name);
      const { roles } = users.findUser(backend.access.state, name);
      return { ...(await header()), roles: [...roles] };
    }),
    unary(AuthService.UserList, async (_request, call) => {
      backend.requireOperator(call);
      return { ...(await header()), users: [...backend.access.state.users.keys()].sort() };
    }),
    unary(AuthService.UserDelete, async (request, call) => {
      const { name } = request;
      // An earlier call may have deleted the user and then failed.
      await revokeLeftoverLeases(call, name);
      await commit(call, (state) => users.deleteUser(state, name)).catch(async (error: unknown) => {
        const isFull = HoldfastError.is(error, 'no-space');
        if (!isFull || !(await backend.access.deleteMarker(name))) throw error;
      });
      // Free the user's locks before the wait for earlier writes, which any user can make long.
      await backend.leaseOwners.revokeAll(name);
      await backend.access.settled();
      // One of those writes may have recorded another lease.
      await backend.leaseOwners.revokeAll(name);
      return header();
    }),
    unary(AuthService.UserChangePassword, async (request, call) => {
      backend.requireOperator(call);
      const { name, password } = request;
      const hash = await backend.passwords.hash(validPassword(backend, password));
      return change(call, (state) => users.changePassword(state, name, hash));
    }),
    changing(AuthService.UserGrantRole, (state, { user, role }) =>
      users.grantRole(state, user, role),
    ),
    changing(AuthService.UserRevokeRole, (state, { name, role }) =>
      users.revokeRole(state, name, role),
    ),
    changing(AuthService.RoleAdd, (state, { name }) => users.addRole(state, name)),
    unary(AuthService.RoleGet, async ({ role }, call) => {
      backend.authorizer.authorizeShowRole(call.identity, role);
      const { permissions } = users.findRole(backend.access.state, role);
      return { ...(await header()), perm: permissions.map(permissionToWire) };
    }),
    unary(AuthService.RoleList, async (_request, call) => {
      backend.requireOperator(call);
      return { ...(await header()), roles: [...backend.access.state.roles.keys()].sort() };
    }),
    changing(AuthService.RoleDelete, (state, { role }) => users.deleteRole(state, role)),
    changing(AuthService.RoleGrantPermission, (state, { name, perm }) =>
      users.grantPermission(state, name, perm && permissionToModel(perm)),
    ),
    changing(AuthService.RoleRevokePermission, (state, { role, key, rangeEnd }) =>
      users.revokePermission(state, role, { key, end: rangeEnd }),
    ),
  ];
}

function needsAccessControl(): HoldfastError {
  return invalidArgument(
    "Can't turn off access control, because other machines can reach this server and nothing else protects it. " +
      'First restart the server with client certificates (--client-ca), on 127.0.0.1, or with --insecure.',
  );
}

/**
 * Whether the client shows a token of this user, perhaps an expired one. The token does not count if the user was
 * deleted or got a new password.
 */
async function hasLoggedInBefore(
  { admission, options, authorizer }: Backend,
  name: string,
  call: Call,
): Promise<boolean> {
  const token = call.header(LAST_TOKEN_HEADER) ?? call.header('token');
  if (token === undefined) return false;
  const check = () => options.tokens.checkFormer(token);
  const bearer = await admission.verification(call, check);
  return bearer?.user === name && authorizer.isLoggedIn(bearer);
}

async function logIn(
  backend: Backend,
  { password, ...attempt }: Omit<Attempt, 'isUser'> & { readonly password: string },
): Promise<string> {
  const { name } = attempt;
  const { state } = backend.access;
  if (!state.enabled) throw rpcError('authNotEnabled');
  const user = state.users.get(name);
  if (user && user.passwordHash === undefined) {
    throw new HoldfastError('unauthenticated', NO_PASSWORD_USER);
  }
  const matches = (): Promise<boolean> => backend.passwords.matches(password, user?.passwordHash);
  if (!(await backend.logins.attempt({ ...attempt, isUser: user !== undefined }, matches))) {
    throw rpcError('authFailed');
  }
  return backend.options.tokens.issue({ user: name, revision: state.revision });
}

/**
 * Logs a refused login. The name is logged only if the user exists, because people type
 * passwords into the name field.
 */
function logRefusedLogin(
  backend: Backend,
  { name, call }: { readonly name: string; readonly call: Call },
  error: unknown,
): void {
  const { enabled, users: known } = backend.access.state;
  const { code, message } = HoldfastError.from(error);
  if (!enabled || code === 'cancelled' || code === 'deadline-exceeded') return;
  const subject = known.has(name) ? name : undefined;
  backend.adminLog.about(call)('warn', 'login rejected', { subject, reason: message });
}

async function newUser(backend: Backend, request: AuthUserAddRequest): Promise<users.NewUser> {
  const { name, password, options } = request;
  if (options?.noPassword) return { name };
  return { name, passwordHash: await backend.passwords.hash(validPassword(backend, password)) };
}

function validPassword(backend: Backend, password: string): string {
  if (password.endsWith('\0')) throw invalidArgument('A password must not end with a zero byte.');
  const lengthMin = backend.options.passwordLengthMin ?? PASSWORD_LENGTH_MIN;
  if (password.length >= lengthMin && password.length <= PASSWORD_LENGTH_MAX) return password;
  throw invalidArgument(`A password must have ${lengthMin} to ${PASSWORD_LENGTH_MAX} characters.`);
}

function permissionToModel({ permType, key, rangeEnd }: WirePermission): Permission {
  const type = TYPES[permType];
  if (type === undefined) throw rpcError('invalidAuthManagement');
  return rangeEnd.length === 0 ? { type, key } : { type, key, end: rangeEnd };
}

function permissionToWire({ type, key, end }: Permission): {
  permType: number;
  key: Uint8Array;
  rangeEnd: Uint8Array | undefined;
} {
  return { permType: TYPES.indexOf(type), key, rangeEnd: end };
}
