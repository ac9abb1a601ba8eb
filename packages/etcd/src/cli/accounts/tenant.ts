/** `holdfast server tenant`: the tenants of a server. A user `acme/ann` belongs to the tenant `acme`. */
import { invalidArgument } from 'holdfast/backend';
import { AuthService } from '../../wire/messages/methods.ts';
import { accountCommand, READ, readPassword, readUsers, type Verb, WRITE } from './accounts.ts';

/** A role that may use all keys. For a user of a tenant, these are only the keys of that tenant. */
const ROLE = 'tenant-admin';
const EVERYTHING = { key: Uint8Array.of(0), rangeEnd: Uint8Array.of(0) };

const VERBS: Readonly<Record<string, Verb>> = {
  ls: {
    about: 'list the tenants',
    needsTenants: true,
    async run(call) {
      const { users } = await call(AuthService.UserList, {}, READ);
      const names = users.filter((user) => user.includes('/')).map((user) => user.split('/')[0]);
      return [...new Set(names)].sort().map((name) => ({ name }));
    },
  },
  show: {
    about: 'show the users of a tenant with their roles',
    takes: '<tenant>',
    needsTenants: true,
    run: (call, [name]) => readUsers(call, `${name}/`),
  },
  add: {
    about: 'add a tenant, with the password of its user "admin" on standard input',
    takes: '<tenant>',
    needsTenants: true,
    async run(call, [tenant = '']) {
      if (tenant.includes('/')) {
        throw invalidArgument('the name of a tenant has no slash');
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

export const command = accountCommand('tenant', VERBS).description(`manage the tenants of a server

  holdfast server tenant add acme < password-file   with a user "acme/admin", who may do everything in it
  holdfast server tenant ls
  holdfast server tenant show acme                  its users with their roles

Further users have names such as "acme/ann": see \`holdfast server user\`. docs/reference/server.md shows how to copy and delete a tenant.`);
