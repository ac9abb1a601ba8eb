/**
 * `holdfast server tenant`: manages a server's tenants. A user named `acme/ann` belongs to the
 * tenant `acme`.
 */
import { invalidArgument } from 'holdfast/backend';
import { AuthService } from '../../wire/messages/methods.ts';
import { accountCommand, READ, readPassword, readUsers, type Verb, WRITE } from './accounts.ts';

/** A role that may use all keys. For a user of a tenant, these are only the keys of that tenant. */
const ROLE = 'tenant-admin';
const EVERYTHING = { key: Uint8Array.of(0), rangeEnd: Uint8Array.of(0) };

const VERBS: Readonly<Record<string, Verb>> = {
  ls: {
    about: 'List tenants',
    needsTenants: true,
    async run(call) {
      const { users } = await call(AuthService.UserList, {}, READ);
      const names = users.filter((user) => user.includes('/')).map((user) => user.split('/')[0]);
      return [...new Set(names)].sort().map((name) => ({ name }));
    },
  },
  show: {
    about: "Show a tenant's users and their roles",
    takes: '<tenant>',
    needsTenants: true,
    run: (call, [name]) => readUsers(call, `${name}/`),
  },
  add: {
    about: 'Add a tenant, reading the password for its "admin" user from standard input',
    takes: '<tenant>',
    needsTenants: true,
    async run(call, [tenant = '']) {
      if (tenant.includes('/')) {
        throw invalidArgument("A tenant name can't contain a slash.");
      }
      const name = `${tenant}/admin`;
      const password = await readPassword(name);
      const { roles } = await call(AuthService.RoleList, {}, READ);
      if (!roles.includes(ROLE)) await call(AuthService.RoleAdd, { name: ROLE }, WRITE);
      const perm = { permType: 2, ...EVERYTHING };
      await call(AuthService.RoleGrantPermission, { name: ROLE, perm }, WRITE);
      await call(AuthService.UserAdd, { name, password }, WRITE);
      await call(AuthService.UserGrantRole, { user: name, role: ROLE }, WRITE);
    },
  },
};

export const command = accountCommand('tenant', VERBS).description(`Manage a server's tenants

  holdfast server tenant add acme < password-file
  holdfast server tenant ls
  holdfast server tenant show acme

Adding the tenant "acme" creates the user "acme/admin", who has full access to that tenant's keys. To add more users, run
\`holdfast server user add\` with a name such as "acme/ann". To copy or delete a tenant, see docs/reference/server.md.`);
