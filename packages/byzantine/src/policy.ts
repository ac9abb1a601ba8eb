/**
 * Parses policy files (c2sp.org/tlog-policy), which list the trusted logs and witnesses and say how
 * many witnesses must sign.
 *
 *   log example.com/orders+ID+KEY
 *   witness one witness.example/one+ID+KEY https://one.example
 *   witness two …
 *   group witnesses 3 one two three four
 *   quorum witnesses
 *   holder alice+ID+KEY billing orders/*
 *   files example.com/files+ID+KEY orders/{name} GENERATION ROOT ID
 *   threshold ID+KEY
 *   ahead SECONDS
 *   tolerate 0
 *
 * The last five lines are our own extensions. `holder` says who can hold which locks, `files`
 * declares a file metadata log, `threshold` is the key for single-signature certificates, `ahead`
 * sets how far the group's time runs ahead of the wall clock, and `tolerate 0` allows a quorum that
 * doesn't tolerate any faulty witnesses.
 */
import { type Clock, HoldfastError } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import type { LeaseClaims } from 'holdfast/internal';
import { type Checkpoint, parseSize } from './checkpoint.ts';
import {
  type KeyType,
  LOG_KEY,
  parseVerifierKey,
  type Signed,
  type VerifierKey,
  verifyNote,
  WITNESS_KEY,
} from './note.ts';
import {
  checkThresholdKey,
  parseThresholdKey,
  type ThresholdKey,
} from './threshold/threshold-key.ts';

export interface KnownWitness {
  readonly name: string;
  readonly key: VerifierKey;
  /** The witness's base URL, without a trailing slash. */
  readonly url: string | undefined;
}

/** A group counts as having signed when `needed` of its members have signed. */
export interface Group {
  readonly name: string;
  readonly needed: number;
  readonly members: readonly (KnownWitness | Group)[];
}

interface KnownHolder {
  readonly key: VerifierKey;
  /** The locks that this holder may acquire. A trailing `*` matches any suffix. */
  readonly locks: readonly string[];
}

/** A policy's `files` line, which defines a file metadata log. */
export interface FilesLine {
  readonly key: VerifierKey;
  /** The pattern that maps a file's path to its lock, in the same format that `guardFiles` uses. */
  readonly lock: string;
  /** Increases each time the log is replaced by a successor (see `nextGeneration`). */
  readonly generation: number;
  /** The root of the trie before the first commit. */
  readonly root: string;
  readonly id: string;
}

export interface Policy {
  readonly files: readonly FilesLine[];
  readonly holders: readonly KnownHolder[];
  readonly logs: readonly VerifierKey[];
  readonly witnesses: readonly KnownWitness[];
  readonly quorum: Group;
  /** If set, holders get certificates with one signature instead of a list. */
  readonly threshold: ThresholdKey | undefined;
  /** How far the group's time runs ahead of the wall clock (see `groupTime`). */
  readonly aheadMs: number;
  /** Whether the policy has a `tolerate 0` line. */
  readonly isToleranceWaived: boolean;
}

const NONE = 'none';
/** A group's name is limited because it becomes part of the backend ID that guards store. */
const GROUP_NAME_LENGTH_MAX = 50;

/**
 * Parses a policy file. Throws `invalid-argument` if it's invalid, with the line number if one
 * applies.
 */
export function parsePolicy(text: string): Policy {
  // biome-ignore lint/suspicious/noControlCharactersInRegex: the format forbids them
  if (/[\0-\x08\x0b-\x1f\x7f]/.test(text))
    throw invalidArgument('The policy contains a control character.');
  const reader = new PolicyReader();
  for (const [i, line] of text.split('\n').entries()) {
    const words = line.split(/[ \t]+/).filter((word) => word !== '');
    if (words.length === 0 || words[0]!.startsWith('#')) continue;
    try {
      reader.add(words);
    } catch (error) {
      throw invalidArgument(`Error on line ${i + 1} of the policy: ${(error as Error).message}`);
    }
  }
  return reader.end();
}

class PolicyReader {
  readonly #files: FilesLine[] = [];
  readonly #holders: KnownHolder[] = [];
  readonly #logs: VerifierKey[] = [];
  readonly #witnesses: KnownWitness[] = [];
  /** Witnesses and groups by name. */
  readonly #defined = new Map<string, KnownWitness | Group>();
  readonly #members = new Set<string>();
  #quorum: Group | undefined;
  #threshold: ThresholdKey | undefined;
  #aheadMs: number | undefined;
  #isToleranceWaived = false;

  add([type, ...words]: readonly string[]): void {
    const [name = '', second = '', ...rest] = words;
    if (type === 'log' && words.length >= 1 && words.length <= 2) {
      this.#logs.push(newKey(name, LOG_KEY, this.#logs));
    } else if (type === 'witness' && words.length >= 2 && words.length <= 3) {
      const known = this.#witnesses.map((witness) => witness.key);
      const url = rest[0]?.replace(/\/+$/, '');
      this.#addWitness({ name, key: newKey(second, WITNESS_KEY, known), url });
    } else if (type === 'holder' && words.length >= 2) {
      const locks = words.slice(1);
      if (locks.some((lock) => /\*./.test(lock)))
        throw invalidArgument('A * can only appear at the end of a lock name.');
      this.#holders.push({
        key: newKey(
          name,
          LOG_KEY,
          this.#holders.map(({ key }) => key),
        ),
        locks,
      });
    } else if (type === 'files' && words.length === 5) {
      const [generation = '', root = '', id = ''] = rest;
      const known = this.#files.map(({ key }) => key);
      this.#files.push({
        key: newKey(name, LOG_KEY, known),
        lock: second,
        generation: parseSize(generation),
        root,
        id,
      });
    } else if (type === 'group' && words.length >= 3) {
      const members = rest.map((member) => this.#takeMember(member));
      this.#define({ name, needed: neededOf(second, members.length), members });
    } else if (type === 'quorum' && words.length === 1 && !this.#quorum) {
      const members = name === NONE ? [] : [this.#find(name)];
      this.#quorum = { name, needed: members.length, members };
    } else if (type === 'threshold' && words.length === 1 && !this.#threshold) {
      this.#threshold = parseThresholdKey(name);
    } else if (
      type === 'ahead' &&
      /^\d{1,10}$/.test(words.join(' ')) &&
      this.#aheadMs === undefined
    ) {
      this.#aheadMs = Number(name) * 1_000;
    } else if (type === 'tolerate' && words.join(' ') === '0') {
      this.#isToleranceWaived = true;
    } else {
      throw invalidArgument(`"${[type, ...words].join(' ')}" is not expected here.`);
    }
  }

  end(): Policy {
    if (!this.#quorum) throw invalidArgument('The policy is missing a "quorum NAME" line.');
    // With a `log` line, `add-checkpoint` would sign the log's checkpoints without validating its
    // commits.
    if (this.#files.some(({ id }) => this.#logs.some(({ name }) => name.endsWith(`/${id}`))))
      throw invalidArgument('A log with a "files" line can\'t also have a "log" line.');
    const threshold = this.#threshold;
    return {
      files: this.#files,
      holders: this.#holders,
      logs: this.#logs,
      witnesses: this.#witnesses,
      quorum: this.#quorum,
      threshold,
      aheadMs: this.#aheadMs ?? 0,
      isToleranceWaived: this.#isToleranceWaived,
    };
  }

  /** Certificates and threshold shares identify a witness by its key ID alone, so IDs must be unique. */
  #addWitness(witness: KnownWitness): void {
    const other = this.#witnesses.find(({ key }) => key.id === witness.key.id);
    if (other)
      throw invalidArgument(
        `${witness.name} has the same key ID as ${other.name}. Create one of these witnesses again to get a new key.`,
      );
    this.#define(witness);
    this.#witnesses.push(witness);
  }

  #define(member: KnownWitness | Group): void {
    const { name } = member;
    if (name === NONE || this.#defined.has(name))
      throw invalidArgument(`The name ${name} is in use.`);
    this.#defined.set(name, member);
  }

  #find(name: string): KnownWitness | Group {
    const found = this.#defined.get(name);
    if (found) return found;
    throw invalidArgument(`${name} is not defined on an earlier line.`);
  }

  /**
   * Claims a member for a group. It can only join one, or its signature would count more than once.
   */
  #takeMember(name: string): KnownWitness | Group {
    if (this.#members.has(name)) throw invalidArgument(`${name} is already a member of a group.`);
    this.#members.add(name);
    return this.#find(name);
  }
}

function newKey(text: string, type: KeyType, known: readonly VerifierKey[]): VerifierKey {
  const key = parseVerifierKey(text);
  if (key.type !== type) {
    throw invalidArgument(
      `${key.name} is a ${type === LOG_KEY ? 'witness' : 'log or holder'} key, which can't be used here.`,
    );
  }
  if (known.some((other) => other.key.equals(key.key))) {
    throw invalidArgument(`The key for ${key.name} is already listed.`);
  }
  return key;
}

function neededOf(text: string, members: number): number {
  if (text === 'any') return 1;
  if (text === 'all') return members;
  if (/^[1-9]\d*$/.test(text) && Number(text) <= members) return Number(text);
  throw invalidArgument(`A group can't require ${text} of ${members} members.`);
}

/**
 * The time that tokens and expirations are based on. Floors and high-water marks never decrease, so
 * when clocks that ran ahead are corrected, `aheadMs` lets the group continue from the later time
 * (ADR 212).
 */
export function groupTime({ aheadMs }: Policy, clock: Clock): number {
  return clock.wall() + aheadMs;
}

/**
 * Returns a holder's public key. Throws `permission-denied` if the claims are for another group, or
 * if the policy doesn't allow this holder to hold the lock.
 */
export function findHolder(
  { holders, quorum }: Policy,
  { group, holder, lock }: Pick<LeaseClaims, 'group' | 'holder' | 'lock'>,
): VerifierKey {
  const listed = holders.find(({ key }) => key.text === holder);
  const matches = (pattern: string) =>
    pattern.endsWith('*') ? lock.startsWith(pattern.slice(0, -1)) : lock === pattern;
  if (group !== quorum.name)
    throw new HoldfastError(
      'permission-denied',
      `This request or certificate is not for the group "${quorum.name}".`,
    );
  if (listed?.locks.some(matches)) return listed.key;
  const text = `The policy has no "holder" line that lets ${JSON.stringify(holder.slice(0, 100))} hold ${JSON.stringify(lock)}.`;
  throw new HoldfastError('permission-denied', text);
}

/**
 * Returns how many witnesses must sign a lease. Throws `invalid-argument` unless the quorum is one
 * group of all witnesses, has a safe size, and matches the threshold key.
 */
export function requiredSigners(policy: Policy): number {
  const { quorum, witnesses, threshold } = policy;
  const [group] = quorum.members;
  const isWhole = group && 'members' in group && group.members.length === witnesses.length;
  if (!isWhole || !group.members.every((member) => 'key' in member)) {
    throw invalidArgument('To certify locks, the quorum must be one group of all witnesses.');
  }
  const { name, needed } = group;
  if (name.length > GROUP_NAME_LENGTH_MAX)
    throw invalidArgument(
      `The quorum's name can have at most ${GROUP_NAME_LENGTH_MAX} characters.`,
    );
  const keys = witnesses.map(({ key }) => key);
  if (threshold) checkThresholdKey(threshold, keys, needed);
  checkQuorumSize(needed, policy);
  return needed;
}

/**
 * Checks that any two quorums share an honest witness, assuming that fewer than a third of the
 * witnesses are Byzantine.
 */
function checkQuorumSize(needed: number, { witnesses, isToleranceWaived }: Policy): void {
  const { length: count } = witnesses;
  const liars = Math.floor((count - 1) / 3);
  const least = Math.floor((count + liars) / 2) + 1;
  if (needed < least)
    throw invalidArgument(
      `A quorum of ${needed} of ${count} witnesses is too small. With ${liars || 'none'} of them compromised, two holders could get a certificate at once. Require at least ${least}.`,
    );
  if (toleratedFaults(needed, count) > 0 || isToleranceWaived) return;
  const damage = needed === count ? 'block every lock' : 'give a lock to two holders at once';
  throw invalidArgument(
    `A quorum of ${needed} of ${count} witnesses doesn't tolerate any Byzantine faults, because a single faulty witness could ${damage}. To tolerate one fault, run four witnesses and require three of them. If you accept the risk, for example in a test, add the line "tolerate 0" to the policy.`,
  );
}

/**
 * Returns f, the number of witnesses that can be Byzantine while any two quorums still share an
 * honest witness, and the honest witnesses can still form a quorum on their own.
 */
export function toleratedFaults(needed: number, count: number): number {
  return Math.min(2 * needed - count - 1, count - needed);
}

export function isQuorum({ needed, members }: Group, signers: ReadonlySet<VerifierKey>): boolean {
  const hasSigned = (member: KnownWitness | Group): boolean =>
    'key' in member ? signers.has(member.key) : isQuorum(member, signers);
  return members.filter(hasSigned).length >= needed;
}

/**
 * Verifies a checkpoint, and returns the log's signature followed by the witnesses' signatures.
 * Throws `invalid-proof` unless both the log and a quorum of witnesses signed it.
 */
export function verifyCheckpoint({ note }: Checkpoint, log: VerifierKey, policy: Policy): Signed[] {
  const [own] = verifyNote(note, [log]);
  if (!own)
    throw new HoldfastError('invalid-proof', `The log ${log.name} hasn't signed this checkpoint.`);
  const keys = policy.witnesses.map(({ key }) => key);
  const signed = verifyNote(note, keys);
  if (isQuorum(policy.quorum, new Set(signed.map(({ by }) => by)))) return [own, ...signed];
  const text = `Only ${signed.length} of ${keys.length} witnesses signed, which isn't a quorum.`;
  throw new HoldfastError('invalid-proof', text);
}
