/** The marks in a Redis: the calls of the scripts, and the meaning of their answers. */
import { toHex } from '../../base/bytes.ts';
import { systemRandom } from '../../base/node/system.ts';
import type { Duration } from '../../model/duration.ts';
import { errorMessage, HoldfastError, invalidArgument, withOutcome } from '../../model/errors.ts';
import { TOKEN_MAX, type Token } from '../../model/token.ts';
import type { TokenRule } from '../fence.ts';
import type { GrantVerifier } from '../grants/grant-verifier.ts';
import { ensureCanWrite, type VerifiedGrant } from '../grants/verified-grant.ts';
import { type Access, ensureComparable, fenceAccess, type Mark } from '../marks/mark.ts';
import { Pruning } from '../marks/pruning.ts';
import { evaluate, type RedisWord, type Send, unsuitable } from './client.ts';
import { CHECK_TOKEN, COUNT_KEYS, RESPONSE, SWEEP, SWEPT_MARKS_MAX } from './scripts.ts';

/** The most unanswered runs that one guard may have for one mark. */
const RUNS_OPEN_MAX = 32;
const NUMBERS_OF_MARK = ['token', 'readers', 'atMs'];
/** The replies for a command that the server lacks, or that the user may not run. */
const FORBIDDEN =
  /unknown \w* ?command|not allowed from script|NOPERM|ACL failure|user executing the script/i;

interface Effect {
  readonly commands?: readonly (readonly RedisWord[])[];
  readonly keys?: readonly RedisWord[];
}

interface Call extends Effect {
  readonly access: Access;
  readonly run?: Run | undefined;
}

interface Run {
  readonly field: string;
  /** Only writes are numbered, because a repeated read does no harm. */
  readonly number?: number;
  readonly lowestOpen: number;
}

interface OpenRun {
  readonly number: number;
  /** Settles when this run and all before it for the mark have their answers. */
  readonly responded: Promise<unknown>;
}

interface RedisMarksOptions {
  /** For the keys in commands. `send` adds it to the marks. */
  readonly keyPrefix: string;
  readonly markKey?: ((lock: string) => string) | undefined;
  readonly markRetention?: Duration | undefined;
}

/** A list of `grants` is one grant, once for each of its locks. */
export class RedisMarks {
  readonly #send: Send;
  readonly #verifier: GrantVerifier;
  readonly #markKey: (lock: string) => string;
  readonly #keyPrefix: string;
  readonly #guardKeys: readonly string[];
  readonly #pruning: Pruning | undefined;
  readonly #runsField = `runs:${toHex(systemRandom.bytes(8))}`;
  /** For each mark, the oldest unanswered run and all later runs. */
  readonly #open = new Map<string, OpenRun[]>();
  #runs = 0;
  /** The highest number of a write that has failed, and may still arrive. */
  #lastLost = 0;
  /** A script cannot use a mark and the guard's keys together. */
  #isCluster = false;

  constructor(
    send: Send,
    verifier: GrantVerifier,
    { markKey = defaultMarkKey, markRetention, keyPrefix }: RedisMarksOptions,
  ) {
    this.#send = send;
    this.#verifier = verifier;
    this.#markKey = markKey;
    this.#keyPrefix = keyPrefix;
    const guardKey = markKey('.holdfast/guard');
    this.#guardKeys = [guardKey, `${guardKey}:uses`];
    this.#pruning = Pruning.after(markRetention);
  }

  async probe(): Promise<void> {
    try {
      await this.#probeRule();
    } catch (error) {
      // With automatic pipelining, ioredis refuses the script before the server can.
      if (!/CROSSSLOT|same slot/.test(String(error))) throw error;
      if (this.#pruning) {
        throw invalidArgument(
          'a cluster cannot compare a mark and the floor in one step: leave out markRetention',
        );
      }
      this.#isCluster = true;
      await this.#probeRule();
    }
    if (this.#keyPrefix) await this.#probeKeys();
  }

  async fence(grants: readonly VerifiedGrant[]): Promise<void> {
    const grant = grants[0]!;
    if (this.#isCluster && grant.backendId) {
      this.#ensureAccepted(grants, await this.#checkToken(grant, [], { access: 'read' }));
    }
    await this.read(grants, {});
    // The next fence repeats a sweep that has failed.
    await this.#sweep().catch(() => {});
  }

  async read(grants: readonly VerifiedGrant[], effect: Effect): Promise<readonly unknown[]> {
    const grant = grants[0]!;
    grant.ensureHeld?.();
    // A write that has failed must not land after a read that found it missing.
    const oldest = this.#open.get(this.#markKey(grant.resource))?.[0];
    const lowestOpen = Math.min(oldest?.number ?? Infinity, this.#lastLost + 1);
    const run = this.#lastLost ? { field: this.#runsField, lowestOpen } : undefined;
    try {
      return this.#ensureAccepted(
        grants,
        await this.#checkToken(grant, grants, { ...effect, access: fenceAccess(grant), run }),
      );
    } catch (error) {
      throw withOutcome(error, 'rejected');
    }
  }

  async write(
    grants: readonly VerifiedGrant[],
    rule: TokenRule,
    effect: Effect,
  ): Promise<readonly unknown[]> {
    const grant = grants[0]!;
    const response = await this.#runNumbered(this.#markKey(grant.resource), (run) => {
      ensureCanWrite(grant);
      return this.#checkToken(grant, grants, { ...effect, access: rule, run });
    });
    return this.#ensureAccepted(grants, response);
  }

  /** Without `marks`, it only pins the backend ID. */
  #checkToken(
    grant: VerifiedGrant,
    marks: readonly VerifiedGrant[],
    { access, run, commands = [], keys = [] }: Call,
  ): Promise<readonly unknown[]> {
    const hasGuardKeys = !this.#isCluster || marks.length === 0;
    const call = {
      token: String(grant.token),
      session: grant.session,
      backendId: grant.backendId,
      // A shortened name may end within a character, which the JSON parser of Redis refuses.
      holder: grant.holder?.toWellFormed(),
      atMs: String(this.#verifier.clock.wall()),
      refreshMs: this.#pruning?.intervalMs,
      marks: marks.length,
      hasGuardKeys,
      keyPrefix: this.#keyPrefix || undefined,
      access,
      run,
    };
    return evaluate(this.#send, CHECK_TOKEN, {
      keys: [
        ...marks.map(({ resource }) => this.#markKey(resource)),
        ...(hasGuardKeys ? this.#guardKeys : []),
        ...keys,
      ],
      words: [
        JSON.stringify(call),
        ...commands.flatMap((command) => [String(command.length), ...command]),
      ],
    });
  }

  /** Returns the answers of the commands. */
  #ensureAccepted(
    grants: readonly VerifiedGrant[],
    response: readonly unknown[],
  ): readonly unknown[] {
    const kind = Number(response[0]);
    if (kind === RESPONSE.accepted) return response.slice(1);
    const [, first, second = ''] = response.map(String);
    if (kind === RESPONSE.rejected)
      throw this.#verifier.reportRejected(grants[Number(first) - 1]!, parseMark(second));
    if (kind === RESPONSE.commandFailed) throw commandError(Number(first), second);
    if (kind === RESPONSE.otherBackend) ensureComparable({ backendId: first }, grants[0]!);
    const text = `the commands for ${grants[0]!.resource} were carried out, and their answers were lost`;
    throw new HoldfastError('unavailable', text, { outcome: 'unknown' });
  }

  /**
   * Numbers the run, and waits while too many earlier runs are open. This limits the size of the mark, which remembers
   * every run since the oldest unanswered one.
   */
  async #runNumbered<T>(mark: string, send: (run: Run) => Promise<T>): Promise<T> {
    const open = this.#open.get(mark) ?? [];
    this.#open.set(mark, open);
    const number = ++this.#runs;
    const turn = Promise.resolve(open.at(-RUNS_OPEN_MAX)?.responded);
    const response = turn.then(() =>
      send({ field: this.#runsField, number, lowestOpen: open[0]!.number }),
    );
    const responded = Promise.allSettled([open.at(-1)?.responded, response]).then(() => {
      open.shift();
      if (open.length === 0) this.#open.delete(mark);
    });
    open.push({ number, responded });
    try {
      return await response;
    } catch (error) {
      const isRejected = HoldfastError.is(error) && error.outcome === 'rejected';
      if (!isRejected) this.#lastLost = Math.max(this.#lastLost, number);
      throw error;
    }
  }

  async #sweep(): Promise<void> {
    const wallMs = this.#verifier.clock.wall();
    const sweep = this.#pruning?.dueSweep(wallMs);
    if (!sweep) return;
    const words = [sweep.beforeMs, sweep.tokenMax, wallMs, SWEPT_MARKS_MAX].map(String);
    const [count] = await evaluate(this.#send, SWEEP, { keys: this.#guardKeys, words });
    if (Number(count) < SWEPT_MARKS_MAX) this.#pruning?.finishSweep(wallMs);
  }

  async #probeKeys(): Promise<void> {
    const [count] = await evaluate(this.#send, COUNT_KEYS, { keys: [], words: ['GET', 'key'] });
    if (Number(count) === 1) return;
    throw unsuitable(
      'for the keyPrefix of the client, scripts must be able to call COMMAND GETKEYS: allow it, or use a client without a keyPrefix, and write the prefix into markKey and the commands',
    );
  }

  async #probeRule(): Promise<void> {
    // With a fixed hash tag, the probe cannot fall into the slot of the guard's keys by chance and hide a cluster.
    const resource = `.holdfast/probe/${systemRandom.integer(0, 2 ** 30)}/holdfast-probe`;
    let number = 0;
    const accepts = async (token: Token, access: TokenRule): Promise<boolean> => {
      const grant = { resource, token, holder: undefined };
      // Only a numbered run calls TIME.
      const run = { field: this.#runsField, number: ++number, lowestOpen: number };
      return (
        Number((await this.#checkToken(grant, [grant], { access, run }))[0]) === RESPONSE.accepted
      );
    };
    try {
      if (!(await accepts(TOKEN_MAX, 'reusable'))) throw unsuitable('it refused the first token');
      if (await accepts(TOKEN_MAX - 1, 'reusable')) throw unsuitable('it admitted an older token');
      if (await accepts(TOKEN_MAX, 'single-use')) throw unsuitable('it admitted a token twice');
      if (await accepts(99, 'reusable')) throw unsuitable('it compares tokens as text');
      if (!(await accepts(TOKEN_MAX, 'reusable'))) throw unsuitable('it forgot the mark');
    } catch (error) {
      if (!FORBIDDEN.test(errorMessage(error))) throw error;
      throw unsuitable(
        `it must allow EVAL on the marks (see markKey), and TIME in scripts. In place of ElastiCache Serverless, use a node-based cluster (${errorMessage(error)})`,
      );
    } finally {
      // Ignores an error of `DEL`, as on a replica, because it would hide the error of the probe.
      await this.#send(['DEL', this.#markKey(resource)]).catch(() => {});
    }
  }
}

/** The hash tag is the name of the lock, also in the mark of a permit or a read-write lock. */
function defaultMarkKey(name: string): string {
  return name.replace(/^(\.holdfast\/[a-z/-]+?\/\d*\/)?(.*)$/s, 'holdfast:mark:$1{$2}');
}

function parseMark(text: string): Mark {
  return JSON.parse(text, (name, value) =>
    NUMBERS_OF_MARK.includes(name) ? Number(value) : value,
  );
}

/** Redis rolls back neither the mark nor the commands before the one that failed. */
function commandError(number: number, reply: string): HoldfastError {
  const applied = number > 1 ? '; the commands before it were applied' : '';
  const text = `Redis has refused command ${number}${applied}: ${reply}`;
  return new HoldfastError('invalid-argument', text, { outcome: 'unknown' });
}
