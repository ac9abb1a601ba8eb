/**
 * Stores high-water marks in Redis by calling the Lua scripts and interpreting their responses. A
 * "run" is one call to `run` on the guard's handle.
 */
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
import { evaluate, type RedisWord, unsuitable } from './client.ts';
import type { ResponseLimit } from './response-limit.ts';
import { CHECK_TOKEN, COUNT_KEYS, RESPONSE, SWEEP, SWEPT_MARKS_MAX } from './scripts.ts';

/** How many runs one guard can have in flight for one mark. */
const RUNS_OPEN_MAX = 32;
const NUMBERS_OF_MARK = ['token', 'readers', 'atMs'];
/**
 * Matches the errors for a command that the server doesn't support or the user isn't allowed to
 * run.
 */
const FORBIDDEN =
  /unknown \w* ?command|not allowed from script|NOPERM|ACL failure|user executing the script/i;

interface Effect {
  readonly commands?: readonly (readonly RedisWord[])[];
  readonly keys?: readonly RedisWord[];
}

interface ScriptCall extends Effect {
  readonly access: Access;
  readonly run?: Run | undefined;
}

interface Run {
  readonly field: string;
  /** Only writes are numbered, because a duplicate read is harmless. */
  readonly number?: number;
  readonly lowestOpen: number;
}

interface OpenRun {
  readonly number: number;
  /** Settles when this run and all earlier runs for the same mark have settled. */
  readonly responded: Promise<unknown>;
}

interface RedisMarksOptions {
  /** The prefix for keys in the user's commands. `send` adds it to the marks' keys. */
  readonly keyPrefix: string;
  readonly markKey?: ((lock: string) => string) | undefined;
  readonly markRetention?: Duration | undefined;
}

/** In these methods, `grants` represents a single grant, with one entry for each of its locks. */
export class RedisMarks {
  readonly #limit: ResponseLimit;
  readonly #verifier: GrantVerifier;
  readonly #markKey: (lock: string) => string;
  readonly #keyPrefix: string;
  readonly #guardKeys: readonly string[];
  readonly #pruning: Pruning | undefined;
  readonly #runsField = `runs:${toHex(systemRandom.bytes(8))}`;
  /** For each mark, the oldest run that's still in flight and all later runs. */
  readonly #open = new Map<string, OpenRun[]>();
  #runs = 0;
  /** The number of the latest write that failed but could still reach Redis. */
  #lastLost = 0;
  /** In a cluster, one script can't access both a mark and the guard's own keys. */
  #isCluster = false;

  constructor(
    limit: ResponseLimit,
    verifier: GrantVerifier,
    { markKey = defaultMarkKey, markRetention, keyPrefix }: RedisMarksOptions,
  ) {
    this.#limit = limit;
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
      // A slot error means a cluster. With auto-pipelining, it comes from ioredis, not the server.
      if (!/CROSSSLOT|same slot/.test(String(error))) throw error;
      if (this.#pruning) {
        throw invalidArgument(
          "`markRetention` isn't supported on a Redis cluster, because checking pruned tokens requires keys in different hash slots. Remove the option.",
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
    // If the sweep fails, the next fence retries it.
    await this.#sweep().catch(() => {});
  }

  async read(grants: readonly VerifiedGrant[], effect: Effect): Promise<readonly unknown[]> {
    const grant = grants[0]!;
    grant.ensureHeld?.();
    // Tell Redis to reject our failed writes from now on, so that none is applied after this read.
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

  /** If `marks` is empty, this only pins the backend ID. */
  #checkToken(
    grant: VerifiedGrant,
    marks: readonly VerifiedGrant[],
    { access, run, commands = [], keys = [] }: ScriptCall,
  ): Promise<readonly unknown[]> {
    const hasGuardKeys = !this.#isCluster || marks.length === 0;
    const call = {
      token: String(grant.token),
      session: grant.session,
      backendId: grant.backendId,
      // A truncated name can end in the middle of a surrogate pair, which Redis's JSON parser
      // rejects.
      holder: grant.holder?.toWellFormed(),
      atMs: String(this.#verifier.clock.wall()),
      refreshMs: this.#pruning?.intervalMs,
      marks: marks.length,
      hasGuardKeys,
      keyPrefix: this.#keyPrefix || undefined,
      access,
      run,
    };
    return evaluate(this.#limit.senderFor(grant.resource), CHECK_TOKEN, {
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

  /** Returns the commands' replies, or throws the error that the script reported. */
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
    const text = `The commands for ${grants[0]!.resource} were executed, but their replies were lost.`;
    throw new HoldfastError('unavailable', text, { outcome: 'unknown' });
  }

  /**
   * Numbers the run, and waits if too many earlier runs are in flight. This bounds the size of the
   * mark, which records every run since the oldest one in flight.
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
    const [count] = await evaluate(this.#limit.send, SWEEP, { keys: this.#guardKeys, words });
    if (Number(count) < SWEPT_MARKS_MAX) this.#pruning?.finishSweep(wallMs);
  }

  async #probeKeys(): Promise<void> {
    const [count] = await evaluate(this.#limit.send, COUNT_KEYS, {
      keys: [],
      words: ['GET', 'key'],
    });
    if (Number(count) === 1) return;
    throw unsuitable(
      "scripts need to call COMMAND GETKEYS to apply the client's `keyPrefix`. Allow that command, or use a client without a `keyPrefix` and add the prefix to `markKey` and your commands yourself.",
    );
  }

  async #probeRule(): Promise<void> {
    // Use a fixed hash tag, so that the probe can't land in the same slot as the guard's keys by
    // chance and miss a cluster.
    const resource = `.holdfast/probe/${systemRandom.integer(0, 2 ** 30)}/holdfast-probe`;
    let number = 0;
    const accepts = async (token: Token, access: TokenRule): Promise<boolean> => {
      const grant = { resource, token, holder: undefined };
      // Number the run, so that the probe also exercises TIME.
      const run = { field: this.#runsField, number: ++number, lowestOpen: number };
      return (
        Number((await this.#checkToken(grant, [grant], { access, run }))[0]) === RESPONSE.accepted
      );
    };
    try {
      if (!(await accepts(TOKEN_MAX, 'reusable')))
        throw unsuitable('it rejected the first token in a startup test.');
      if (await accepts(TOKEN_MAX - 1, 'reusable'))
        throw unsuitable('it accepted an older token in a startup test.');
      if (await accepts(TOKEN_MAX, 'single-use'))
        throw unsuitable('it accepted a single-use token twice in a startup test.');
      if (await accepts(99, 'reusable')) throw unsuitable('it compares tokens as strings.');
      if (!(await accepts(TOKEN_MAX, 'reusable')))
        throw unsuitable('it lost the high-water mark in a startup test.');
    } catch (error) {
      if (!FORBIDDEN.test(errorMessage(error))) throw error;
      throw unsuitable(
        `it must allow EVAL on the guard's keys (see \`markKey\`), and TIME in scripts. If you're using ElastiCache Serverless, switch to a node-based cluster. Cause: ${errorMessage(error)}`,
      );
    } finally {
      // `DEL` can fail too, for example on a replica. Ignore that, so that it doesn't hide the
      // probe's error.
      await this.#limit.send(['DEL', this.#markKey(resource)]).catch(() => {});
    }
  }
}

/** The hash tag is always the lock's name, even for a semaphore permit or a read-write lock. */
function defaultMarkKey(name: string): string {
  return name.replace(/^(\.holdfast\/[a-z/-]+?\/\d*\/)?(.*)$/s, 'holdfast:mark:$1{$2}');
}

function parseMark(text: string): Mark {
  return JSON.parse(text, (name, value) =>
    NUMBERS_OF_MARK.includes(name) ? Number(value) : value,
  );
}

/** The outcome is unknown, because Redis doesn't roll back the mark or the earlier commands. */
function commandError(number: number, reply: string): HoldfastError {
  const applied = number > 1 ? ' after applying the commands before it' : '';
  const text = `Redis rejected command ${number}${applied}: ${reply}`;
  return new HoldfastError('invalid-argument', text, { outcome: 'unknown' });
}
