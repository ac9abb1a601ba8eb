/**
 * Sends the guard's statements in the same round trip and transaction as an application query, and
 * hides their responses. This works on `pg`'s protocol connection, so it covers every kind of
 * query: plain, prepared, cursors, and `COPY`.
 */
import type { Foreign } from '../../database/orms/foreign.ts';

/**
 * The SQL that `pg` is about to send. A simple query has no parameters and can contain several
 * statements.
 */
export interface Outgoing {
  readonly text: string;
  readonly isSimple: boolean;
}

export interface Insertion {
  readonly statements: readonly string[];
  /** In a simple query, how many of the application's statements come first, and where they end. */
  readonly after?: { readonly count: number; readonly offset: number } | undefined;
  /** Called once, with the first row that the inserted statements return, or with an empty row. */
  onRow?(row: readonly (string | null)[]): void;
}

const RESPONSES = ['parseComplete', 'bindComplete', 'rowDescription', 'dataRow', 'commandComplete'];
const ENDS = ['readyForQuery', 'errorMessage', 'error', 'end'];

/** Calls `send`, and asks `decide` what to insert before the first message that it sends. */
export function sendWithInsertion(
  wire: Foreign,
  send: () => void,
  decide: (outgoing: Outgoing) => Insertion | undefined,
): void {
  const { query, parse, bind } = wire;
  const restore = () => Object.assign(wire, { query, parse, bind });
  const insertExtended = (text: string): void => {
    restore();
    const insertion = decide({ text, isSimple: false });
    if (!insertion) return;
    hideResponses(wire, insertion, 0);
    // We don't send Sync, so the query runs in the same transaction and is skipped after an error.
    for (const statement of insertion.statements) {
      wire.parse({ text: statement });
      wire.bind({});
      wire.execute({});
    }
  };
  wire.query = (text: string) => {
    restore();
    const insertion = decide({ text, isSimple: true });
    if (!insertion) return wire.query(text);
    const offset = insertion.after?.offset ?? 0;
    const inserted = `${offset > 0 ? '; ' : ''}${insertion.statements.join('; ')}; `;
    hideResponses(wire, insertion, inserted.length);
    wire.query(text.slice(0, offset) + inserted + text.slice(offset));
  };
  wire.parse = (message: Foreign) => {
    insertExtended(message.text ?? '');
    wire.parse(message);
  };
  wire.bind = (message: Foreign) => {
    insertExtended(wire.parsedStatements[message.statement] ?? 'execute');
    wire.bind(message);
  };
  try {
    send();
  } finally {
    restore();
  }
}

/**
 * `insertedLength` is the number of inserted characters, which is needed to correct error
 * positions.
 */
function hideResponses(wire: Foreign, insertion: Insertion, insertedLength: number): void {
  const { statements, after: { count, offset } = { count: 0, offset: 0 } } = insertion;
  const { emit } = wire;
  let { onRow } = insertion;
  let completed = 0;
  const report = (row: (string | null)[]): void => {
    onRow?.(row);
    onRow = undefined;
  };
  wire.emit = (event: string, message: Foreign, ...rest: unknown[]) => {
    const isOwn = completed >= count && completed < count + statements.length;
    if (event === 'commandComplete') completed++;
    if (isOwn && event === 'dataRow') report(message.fields);
    if (isOwn && RESPONSES.includes(event)) return true;
    if (ENDS.includes(event)) {
      wire.emit = emit;
      report([]);
      if (message?.position > offset + insertedLength)
        message.position = String(message.position - insertedLength);
    }
    return emit.call(wire, event, message, ...rest);
  };
}
