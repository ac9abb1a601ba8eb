/** `holdfast server user`: manages a server's users and turns access control on or off. */
import { AuthService } from '../../wire/messages/methods.ts';
import {
  accountCommand,
  READ,
  readPassword,
  readUser,
  readUsers,
  type Verb,
  WRITE,
} from './accounts.ts';

const VERBS: Readonly<Record<string, Verb>> = {
  ls: { about: 'List users and their roles', run: (call) => readUsers(call) },
  show: {
    about: "Show a user's roles",
    takes: '<user>',
    run: async (call, [name = '']) => [await readUser(call, name)],
  },
  add: {
    about: 'Add a user, reading the password from standard input',
    takes: '<user>',
    async run(call, [name = '']) {
      await call(AuthService.UserAdd, { name, password: await readPassword(name) }, WRITE);
    },
  },
  password: {
    about: "Change a user's password",
    takes: '<user>',
    async run(call, [name = '']) {
      const password = await readPassword(name);
      await call(AuthService.UserChangePassword, { name, password }, WRITE);
    },
  },
  rm: {
    about: 'Remove a user',
    takes: '<user>',
    run: (call, [name = '']) => call(AuthService.UserDelete, { name }, WRITE),
  },
  grant: {
    about: 'Grant a role to a user',
    takes: '<user> <role>',
    run: (call, [user = '', role = '']) => call(AuthService.UserGrantRole, { user, role }, WRITE),
  },
  revoke: {
    about: 'Revoke a role from a user',
    takes: '<user> <role>',
    run: (call, [name = '', role = '']) => call(AuthService.UserRevokeRole, { name, role }, WRITE),
  },
  auth: {
    about: 'Show whether users must log in',
    run: async (call) => [{ auth: (await call(AuthService.AuthStatus, {}, READ)).enabled }],
  },
  'auth-enable': {
    about: 'Require users to log in (first create a "root" user with the "root" role)',
    run: (call) => call(AuthService.AuthEnable, {}, WRITE),
  },
  'auth-disable': {
    about: 'Stop requiring users to log in',
    run: (call) => call(AuthService.AuthDisable, {}, WRITE),
  },
};

export const command = accountCommand('user', VERBS).description(`Manage a server's users

  holdfast server user ls
  holdfast server user add ann < password-file     # Omit the file to get a password prompt
  holdfast server user grant ann orders            # Give ann the "orders" role
  holdfast server user revoke ann orders
  holdfast server user password ann < password-file
  holdfast server user show ann
  holdfast server user rm ann

  holdfast server user auth                        # Check whether users must log in
  holdfast server user auth-enable                 # Needs a "root" user with the "root" role
  holdfast server user auth-disable`);
