/**
 * Routes the requests that a witness handles:
 *
 * - `add-checkpoint` and `HASH/checkpoint` implement the public witness protocol
 *   (c2sp.org/tlog-witness).
 * - `sign-lease`, `sign-share`, and `release` are for locks.
 * - `sign-commit`, `head`, `put-leaves`, and `get-leaves` are for file metadata.
 */
import { HoldfastError } from 'holdfast';
import { parseCheckpoint, parseHashes, parseSize } from './checkpoint.ts';
import { handleGetLeaves, handlePutLeaves } from './metadata/transfer.ts';
import { handleHead, handleSignCommit } from './metadata/witnessing.ts';
import { verifyNote } from './note.ts';
import { EMPTY_TREE, isConsistent } from './tree.ts';
import type { Witness } from './witness.ts';

/**
 * The size limit for a request. It fits a commit with its proof, or a checkpoint with 16 large
 * signatures.
 */
export const BODY_BYTES_MAX = 131_072;

export interface WitnessResponse {
  readonly status: number;
  readonly text: string;
  readonly type?: string;
}

/** An error that carries the HTTP status required by the witness protocol. */
class ProtocolError extends Error {
  readonly status: number;
  readonly type: string | undefined;

  constructor(status: number, text: string, type?: string) {
    super(text);
    this.status = status;
    this.type = type;
  }
}

const STATUS: Readonly<Partial<Record<HoldfastError['code'], number>>> = {
  'invalid-argument': 400,
  'permission-denied': 403,
  'invalid-proof': 403,
  'wrong-lock': 403,
  unsupported: 404,
  'stale-token': 409,
};

const POSTS: Readonly<Record<string, (witness: Witness, body: string) => Promise<string>>> = {
  '/sign-lease': (witness, body) => witness.signLease(body),
  '/sign-share': (witness, body) => witness.signShare(body),
  '/release': (witness, body) => witness.votes.release(body).then(() => ''),
  '/add-checkpoint': async (witness, body) => `${await addCheckpoint(witness, body)}\n`,
  '/sign-commit': handleSignCommit,
  '/head': handleHead,
  '/put-leaves': handlePutLeaves,
  '/get-leaves': handleGetLeaves,
};

/**
 * Handles one request to a witness. Errors are returned as HTTP responses instead of being thrown.
 */
export async function handleRequest(
  witness: Witness,
  { method, path, body }: { readonly method: string; readonly path: string; readonly body: string },
): Promise<WitnessResponse> {
  try {
    const [, hash] = /^\/([0-9a-f]{64})\/checkpoint$/.exec(path) ?? [];
    if (method === 'POST' && Object.hasOwn(POSTS, path))
      return { status: 200, text: await POSTS[path]!(witness, body) };
    const found = method === 'GET' && hash ? await witness.checkpoint(hash) : undefined;
    if (found !== undefined) return { status: 200, text: found };
    throw new ProtocolError(404, 'Not found.');
  } catch (error) {
    return toErrorResponse(error);
  }
}

export function toErrorResponse(error: unknown): WitnessResponse {
  if (error instanceof ProtocolError) {
    const { status, type, message } = error;
    return { status, text: `${message}\n`, ...(type ? { type } : {}) };
  }
  const { code, message } = HoldfastError.from(error);
  return { status: STATUS[code] ?? 503, text: `${message}\n` };
}

async function addCheckpoint(witness: Witness, body: string): Promise<string> {
  const end = body.indexOf('\n\n');
  const [first = '', ...lines] = body.slice(0, end).split('\n');
  if (end < 0 || !first.startsWith('old '))
    throw new ProtocolError(
      400,
      'The request must start with an "old SIZE" line and have a blank line before the checkpoint.',
    );
  const old = parseSize(first.slice(4));
  const proof = parseHashes(lines);
  const checkpoint = parseCheckpoint(body.slice(end + 2));
  const { origin, size, note } = checkpoint;
  const keys = witness.policy.logs.filter(({ name }) => name === origin);
  if (keys.length === 0)
    throw new ProtocolError(404, `This witness doesn't know the log ${origin}.`);
  const [signed] = verifyNote(note, keys);
  if (!signed) throw new ProtocolError(403, "The log hasn't signed this checkpoint.");
  if (old > size)
    throw new ProtocolError(
      400,
      `The checkpoint has ${size} entries, which is less than the old size of ${old}.`,
    );
  const ensureFollows = (text: string | undefined): void => {
    const last = text === undefined ? EMPTY_TREE : parseCheckpoint(text);
    if (last.size !== old) throw new ProtocolError(409, `${last.size}`, 'text/x.tlog.size');
    if (isConsistent(last, checkpoint, proof)) return;
    throw new ProtocolError(
      422,
      "The proof doesn't show that this checkpoint extends the last one that was signed.",
    );
  };
  return await witness.signCheckpoint(checkpoint, signed.line, { ensureFollows });
}
