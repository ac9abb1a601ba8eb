/**
 * Models users and roles as an immutable value, with a pure function for each change. The rules and
 * error messages match etcd's.
 */
import { interval, isEmptyInterval, type KeyRange } from '../../kv/model/range.ts';
import { rpcError } from '../../wire/messages/status.ts';
import { type Permission, sameRange } from './permission.ts';

export const ROOT = 'root';

export interface User {
  readonly name: string;
  /** Absent for users that log in only by certificate. */
  readonly passwordHash?: string | undefined;
  readonly roles: readonly string[];
  /** Tokens with a lower revision belong to an earlier password or an earlier user of this name. */
  readonly tokensSince?: number | undefined;
}

/** The tenant of a user, by its name: `acme/ann` belongs to `acme`. `ann` has no tenant. */
export function tenantOf(name: string): string | undefined {
  const slash = name.indexOf('/');
  return slash > 0 ? name.slice(0, slash) : undefined;
}

export interface Role {
  readonly name: string;
  readonly permissions: readonly Permission[];
}

export interface AccessState {
  readonly enabled: boolean;
  /** Every change increases it. */
  readonly revision: number;
  readonly users: ReadonlyMap<string, User>;
  readonly roles: ReadonlyMap<string, Role>;
}

export const NO_ACCESS_CONTROL: AccessState = {
  enabled: false,
  revision: 1,
  users: new Map(),
  roles: new Map(),
};

type Change = Partial<Omit<AccessState, 'revision'>>;

function next(state: AccessState, change: Change): AccessState {
  return { ...state, ...change, revision: state.revision + 1 };
}

export function enable(state: AccessState): AccessState {
  if (state.enabled) return state;
  const root = state.users.get(ROOT);
  if (!root) throw rpcError('rootUserNotExist');
  if (!root.roles.includes(ROOT)) throw rpcError('rootRoleNotExist');
  // Also ends streams whose tokens were checked before.
  const tokensSince = state.revision + 1;
  const users = new Map([...state.users].map(([name, user]) => [name, { ...user, tokensSince }]));
  return next(state, { enabled: true, users });
}

export function disable(state: AccessState): AccessState {
  return state.enabled ? next(state, { enabled: false }) : state;
}

export type NewUser = Pick<User, 'name' | 'passwordHash'>;

export function addUser(state: AccessState, user: NewUser): AccessState {
  if (user.name === '') throw rpcError('userEmpty');
  if (state.users.has(user.name)) throw rpcError('userExists');
  return withUser(state, { ...user, roles: [], tokensSince: state.revision + 1 });
}

export function deleteUser(state: AccessState, name: string): AccessState {
  if (state.enabled && name === ROOT) throw rpcError('invalidAuthManagement');
  findUser(state, name);
  const users = new Map(state.users);
  users.delete(name);
  return next(state, { users });
}

export function changePassword(
  state: AccessState,
  name: string,
  passwordHash: string,
): AccessState {
  const user = findUser(state, name);
  return withUser(state, { ...user, passwordHash, tokensSince: state.revision + 1 });
}

export function grantRole(state: AccessState, name: string, role: string): AccessState {
  const user = findUser(state, name);
  if (role !== ROOT && !state.roles.has(role)) throw rpcError('roleNotFound');
  if (user.roles.includes(role)) return state;
  return withUser(state, { ...user, roles: [...user.roles, role].sort() });
}

export function revokeRole(state: AccessState, name: string, role: string): AccessState {
  if (state.enabled && name === ROOT && role === ROOT) throw rpcError('invalidAuthManagement');
  const user = findUser(state, name);
  if (!user.roles.includes(role)) throw rpcError('roleNotGranted');
  return withUser(state, { ...user, roles: user.roles.filter((granted) => granted !== role) });
}

export function addRole(state: AccessState, name: string): AccessState {
  if (name === '') throw rpcError('roleEmpty');
  if (state.roles.has(name)) throw rpcError('roleExists');
  return withRole(state, { name, permissions: [] });
}

export function deleteRole(state: AccessState, name: string): AccessState {
  if (state.enabled && name === ROOT) throw rpcError('invalidAuthManagement');
  findRole(state, name);
  const roles = new Map(state.roles);
  roles.delete(name);
  const users = new Map(state.users);
  for (const user of state.users.values()) {
    if (!user.roles.includes(name)) continue;
    users.set(user.name, { ...user, roles: user.roles.filter((role) => role !== name) });
  }
  return next(state, { roles, users });
}

export function grantPermission(
  state: AccessState,
  name: string,
  permission: Permission | undefined,
): AccessState {
  if (!permission) throw rpcError('permissionNotGiven');
  if (permission.key.length === 0 || isEmptyInterval(interval(permission))) {
    throw rpcError('invalidAuthManagement');
  }
  const role = findRole(state, name);
  const others = role.permissions.filter((granted) => !sameRange(granted, permission));
  return withRole(state, { name, permissions: [...others, permission] });
}

export function revokePermission(state: AccessState, name: string, range: KeyRange): AccessState {
  const role = findRole(state, name);
  const left = role.permissions.filter((granted) => !sameRange(granted, range));
  if (left.length === role.permissions.length) {
    throw rpcError('permissionNotGranted');
  }
  return withRole(state, { name, permissions: left });
}

export function findUser(state: AccessState, name: string): User {
  const user = state.users.get(name);
  if (!user) throw rpcError('userNotFound');
  return user;
}

export function findRole(state: AccessState, name: string): Role {
  const role = state.roles.get(name);
  if (!role) throw rpcError('roleNotFound');
  return role;
}

/** The permissions of all roles of a user. */
export function permissionsOf(state: AccessState, user: User): readonly Permission[] {
  return user.roles.flatMap((role) => state.roles.get(role)?.permissions ?? []);
}

function withUser(state: AccessState, user: User): AccessState {
  return next(state, { users: new Map(state.users).set(user.name, user) });
}

function withRole(state: AccessState, role: Role): AccessState {
  return next(state, { roles: new Map(state.roles).set(role.name, role) });
}
