/** The model behind the front page's demo. Each action applies to two copies of an account, one guarded and one not. */
import { rejectionText } from '../../../packages/holdfast/src/guard/fence.ts';

export type Name = 'A' | 'B';
export type Action = 'acquire' | 'freeze' | 'expire' | 'write';

interface Process {
  readonly deposit: number;
  token: number | undefined;
  isFrozen: boolean;
}

interface Account {
  balance: number;
  /** The opening balance plus all confirmed deposits. */
  owed: number;
  /** The newest token that the guard has seen. Only the guarded account has one. */
  mark?: number;
  readonly reads: Record<Name, number>;
  readonly log: { text: string; kind: 'fine' | 'lost' | 'refused' }[];
}

export interface Bank {
  holder: Name | undefined;
  lastToken: number;
  caption: string;
  readonly processes: Record<Name, Process>;
  readonly accounts: Record<'plain' | 'guarded', Account>;
}

export function openBank(): Bank {
  const idle = { token: undefined, isFrozen: false };
  const open = (): Account => ({ balance: 100, owed: 100, reads: { A: 0, B: 0 }, log: [] });
  return {
    holder: undefined,
    lastToken: 32,
    caption:
      'Two processes use the same lock to deposit into one account. Follow the highlighted button, or try your own order.',
    processes: { A: { ...idle, deposit: 10 }, B: { ...idle, deposit: 50 } },
    accounts: { plain: open(), guarded: { ...open(), mark: 32 } },
  };
}

export function act(bank: Bank, name: Name, action: Action): void {
  bank.caption = { acquire, freeze, expire, write }[action](bank, name);
}

/** Suggests the next step toward a stale write, until a deposit has been lost. */
export function suggest({ holder, processes, accounts }: Bank): `${Name} ${Action}` | undefined {
  if (accounts.plain.balance < accounts.plain.owed) return undefined;
  const late = (['A', 'B'] as const).find((name) => processes[name].isFrozen);
  if (!late) return holder ? `${holder} freeze` : 'A acquire';
  if (holder) return processes[holder].isFrozen ? undefined : `${holder} write`;
  if (accounts.plain.reads[late] !== accounts.plain.balance) return `${late} write`;
  const other = late === 'A' ? 'B' : 'A';
  return `${other} ${processes[other].token ? 'write' : 'acquire'}`;
}

function acquire(bank: Bank, name: Name): string {
  const token = ++bank.lastToken;
  bank.holder = name;
  bank.processes[name].token = token;
  bank.accounts.guarded.mark = token;
  for (const { reads, balance, log } of Object.values(bank.accounts)) {
    reads[name] = balance;
    log.push({ text: `${name} reads ${balance}`, kind: 'fine' });
  }
  return `${name} gets the lock with token ${token}. The guard remembers ${token} as the newest token it has seen, and then ${name} reads the balance.`;
}

function freeze(bank: Bank, name: Name): string {
  bank.processes[name].isFrozen = true;
  return `Just before its write, ${name} stalls in a long garbage collection pause, so it can't renew its lock…`;
}

function expire(bank: Bank, name: Name): string {
  bank.holder = undefined;
  return `The lock has expired and is free again, but ${name} doesn't know that.`;
}

function write(bank: Bank, name: Name): string {
  const process = bank.processes[name];
  const wasHolder = bank.holder === name;
  const plain = store(bank.accounts.plain, name, process);
  const guarded = store(bank.accounts.guarded, name, process);
  process.token = undefined;
  process.isFrozen = false;
  if (wasHolder) bank.holder = undefined;
  if (guarded === 'refused') {
    const harm = plain === 'lost' ? 'that erases a deposit' : 'the stale write gets through';
    return `${name} wakes up and writes. With a lock alone, ${harm}. The guard rejects the old token, so ${name} can try again.`;
  }
  if (plain === 'lost')
    return `Without a guard, a stale write landed after ${name} read the balance, and ${name} just overwrote it.`;
  if (wasHolder) return `${name} writes its deposit and releases the lock.`;
  return `${name}'s lock expired, but nobody else has taken it, so the write is harmless.`;
}

function store(
  account: Account,
  name: Name,
  { token = 0, deposit }: Process,
): Account['log'][number]['kind'] {
  if (account.mark !== undefined && token < account.mark) {
    account.log.push({ text: rejectionText(token, account.mark), kind: 'refused' });
    return 'refused';
  }
  const kind = account.reads[name] === account.balance ? 'fine' : 'lost';
  account.balance = account.reads[name] + deposit;
  account.owed += deposit;
  account.log.push({ text: `${name} writes ${account.balance}`, kind });
  return kind;
}
