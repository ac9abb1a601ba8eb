/**
 * Shared code for `holdfast server user`, `role`, and `tenant`. Calls etcd's Auth API and prints
 * the results.
 */

import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { Writable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { HoldfastError } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import {
  Command,
  JSON_OPTION,
  print,
  printMessage,
  printPrompt,
  serverUrl,
} from 'holdfast/internal';
import { type EtcdConfig, parseEtcdUrl } from '../../kv/etcd/config.ts';
import { EtcdKv } from '../../kv/etcd/kv.ts';
import { AuthService } from '../../wire/messages/methods.ts';
import { SERVER_MS_MAX } from '../stores.ts';

const DEFAULT_URL = 'etcd://127.0.0.1:2379';

type Call = EtcdKv['unary'];

export const READ = { effect: 'read' } as const;
export const WRITE = { effect: 'write' } as const;

export interface Verb {
  /** For the help. */
  readonly about: string;
  /** Its arguments, such as `<user> <role>`. */
  readonly takes?: string;
  readonly needsTenants?: boolean;
  /** Resolves to an array of objects to print. Other results are not shown. */
  run(call: Call, args: readonly string[], isPrefix: boolean): Promise<unknown>;
}

export function accountCommand(name: string, verbs: Readonly<Record<string, Verb>>): Command {
  const command = new Command(name).addHelpText(
    'afterAll',
    '\nWhen access control is enabled, run this command as the root user: pass --url etcd://root@host:2379 and put the password in HOLDFAST_PASSWORD.',
  );
  for (const [word, verb] of Object.entries(verbs)) {
    const one = command
      .verb(word, verb.about)
      .option(...JSON_OPTION)
      .option('--url <url>', `Connect to this server (default: HOLDFAST_URL or ${DEFAULT_URL})`);
    if (verb.takes) one.arguments(verb.takes);
    if (verb.takes?.includes('<key>'))
      one.option('--prefix', 'Apply to every key that starts with <key>');
    one.handle((values) => runVerb(verb, one.args, values));
  }
  return command;
}

/** Each object is printed as a line of its values, or with `--json` all as an array. */
async function runVerb(
  verb: Verb,
  args: readonly string[],
  values: { url: string | undefined; json: boolean | undefined; prefix?: boolean },
): Promise<number> {
  const url = serverUrl(values.url);
  if (!/^etcd/.test(url)) {
    const message = `Only etcd and Holdfast servers have users. Pass a server's address with --url, such as ${DEFAULT_URL}.`;
    throw new HoldfastError('unsupported', message);
  }
  await using kv = await openServer({
    ...parseEtcdUrl(url),
    callTimeout: SERVER_MS_MAX,
  });
  if (verb.needsTenants && !kv.tokenSigner) {
    throw new HoldfastError(
      'unsupported',
      "etcd doesn't support tenants. Point --url at a Holdfast server.",
    );
  }
  const result = await verb.run(kv.unary, args, values.prefix ?? false);
  const lines = Array.isArray(result) ? result : [];
  if (values.json) print(JSON.stringify(lines));
  else for (const line of lines) print(Object.values(line).flat().join(' '));
  return 0;
}

async function openServer(config: EtcdConfig): Promise<EtcdKv> {
  try {
    return await EtcdKv.open(config);
  } catch (error) {
    if (!HoldfastError.is(error, 'unavailable')) throw error;
    const text = `The server didn't respond. Start it with "holdfast server run", or pass a different address with --url. Cause: ${error.message}`;
    throw new HoldfastError('unavailable', text, { cause: error });
  }
}

export interface User {
  readonly name: string;
  readonly roles: readonly string[];
}

export async function readUser(call: Call, name: string): Promise<User> {
  const { roles } = await call(AuthService.UserGet, { name }, READ);
  return { name, roles };
}

export async function readUsers(call: Call, prefix = ''): Promise<User[]> {
  const { users } = await call(AuthService.UserList, {}, READ);
  const names = users.filter((name) => name.startsWith(prefix)).sort();
  return await Promise.all(names.map((name) => readUser(call, name)));
}

/** Reads the password from standard input. On a terminal, prompts for it without echo. */
export async function readPassword(name: string): Promise<string> {
  const { stdin } = process;
  const password = stdin.isTTY
    ? await askPassword(name)
    : (await text(stdin)).replace(/\r?\n$/, '');
  if (password) return password;
  throw invalidArgument(
    'The password is empty. Type it at the prompt or pipe it to standard input.',
  );
}

async function askPassword(name: string): Promise<string> {
  printPrompt(`Password for ${name}: `);
  const output = new Writable({ write: (_chunk, _encoding, done) => done() });
  const lines = createInterface({ input: process.stdin, output, terminal: true });
  lines.once('SIGINT', () => lines.close());
  lines.once('close', () => lines.emit('line', ''));
  const [password] = (await once(lines, 'line')) as [string];
  lines.close();
  printMessage('');
  return password;
}
