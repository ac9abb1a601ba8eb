/** `holdfast server role`: manages roles and the keys that each role can read and write. */
import { invalidArgument } from 'holdfast/backend';
import { text, utf8 } from 'holdfast/internal';
import { prefixRange } from '../../kv/model/range.ts';
import { AuthService } from '../../wire/messages/methods.ts';
import { accountCommand, READ, type Verb, WRITE } from './accounts.ts';

/** In the order of their numbers in the protocol. */
const RIGHTS = ['read', 'write', 'readwrite'];

const VERBS: Readonly<Record<string, Verb>> = {
  ls: {
    about: 'List roles',
    async run(call) {
      const { roles } = await call(AuthService.RoleList, {}, READ);
      return roles.map((name) => ({ name }));
    },
  },
  show: {
    about: "Show a role's permissions",
    takes: '<role>',
    async run(call, [role = '']) {
      const { perm } = await call(AuthService.RoleGet, { role }, READ);
      return perm.map(({ permType, key, rangeEnd }) => ({
        right: RIGHTS[permType],
        key: text(key),
        ...(rangeEnd.length > 0 && { to: text(rangeEnd) }),
      }));
    },
  },
  add: {
    about: 'Add a role',
    takes: '<role>',
    run: (call, [name = '']) => call(AuthService.RoleAdd, { name }, WRITE),
  },
  rm: {
    about: 'Remove a role',
    takes: '<role>',
    run: (call, [role = '']) => call(AuthService.RoleDelete, { role }, WRITE),
  },
  grant: {
    about: 'Give a role "read", "write", or "readwrite" permission on a key',
    takes: '<role> <right> <key>',
    async run(call, [name = '', right = '', key = ''], isPrefix) {
      const permType = RIGHTS.indexOf(right);
      if (permType < 0) {
        const message = `Unknown permission ${JSON.stringify(right)}. Use one of ${RIGHTS.join(', ')}.`;
        throw invalidArgument(message);
      }
      const perm = { permType, ...keysOf(key, isPrefix) };
      await call(AuthService.RoleGrantPermission, { name, perm }, WRITE);
    },
  },
  revoke: {
    about: "Revoke a role's permission on a key",
    takes: '<role> <key>',
    async run(call, [role = '', key = ''], isPrefix) {
      await call(AuthService.RoleRevokePermission, { role, ...keysOf(key, isPrefix) }, WRITE);
    },
  },
};

function keysOf(
  name: string,
  isPrefix: boolean,
): { readonly key: Uint8Array; readonly rangeEnd?: Uint8Array | undefined } {
  if (!isPrefix) return { key: utf8(name) };
  const { key, end } = prefixRange(utf8(name));
  return { key, rangeEnd: end };
}

export const command = accountCommand('role', VERBS).description(`Manage roles and their permissions

  holdfast server role add orders
  holdfast server role grant orders readwrite orders/ --prefix    # Allow every lock under "orders/"
  holdfast server role show orders
  holdfast server role revoke orders orders/ --prefix
  holdfast server role ls
  holdfast server role rm orders`);
