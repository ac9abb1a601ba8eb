/**
 * Inserts a probe at each mutation site to report when it's reached. Unlike V8 coverage, probes
 * also work in child processes, bundles, and modules transformed by Vite.
 */
import { parseAst } from 'vitest/node';
import { compile, type Mutant } from './mutations.ts';

interface SyntaxNode {
  readonly type?: string;
  readonly start: number;
  readonly end: number;
}

/**
 * The expressions that can safely be wrapped in `(probe, …)`. We recognize them either by node type
 * or by the parent's field that holds them.
 */
const TYPES = /^(Binary|Logical|Unary|Object|Array|New)Expression$/;
const FIELDS =
  /^(ExpressionStatement.expression|(Return|Throw)Statement.argument|VariableDeclarator.init|PropertyDefinition.value|AssignmentPattern.right|IfStatement.test)$/;

/** Returns the source file's code with a probe for each mutant. The probes append to `events`. */
export function addProbes(source: string, mutants: readonly Mutant[], events: string): string {
  const code = compile(source);
  const characters = code.split('');
  for (const { number, line, after } of mutants) {
    // Use a placeholder for a removed call, because an empty statement would also change the
    // compiled code before it.
    const text = after.replace(/^\s*;$/, '$removed;');
    const changed = compile(
      source
        .split('\n')
        .with(line - 1, text)
        .join('\n'),
    );
    const offset = characters.findIndex((_, index) => code[index] !== changed[index]);
    const node = findExpression(parseAst(code), offset);
    const probe = writeProbe(number, events);
    if (node) {
      characters[node.start] = `(${probe}, ${characters[node.start]}`;
      characters[node.end - 1] += ')';
    } else characters.push(`${probe};`);
  }
  return characters.join('');
}

/** Returns the innermost expression around the offset that can take a probe. */
function findExpression(parent: SyntaxNode, offset: number): SyntaxNode | undefined {
  for (const [field, value] of Object.entries(parent)) {
    const node = [value].flat().find((child) => child?.start <= offset && offset < child.end);
    if (!node) continue;
    const fits = TYPES.test(node.type) || FIELDS.test(`${parent.type}.${field}`);
    return findExpression(node, offset) ?? (fits ? node : undefined);
  }
  return undefined;
}

/**
 * Returns the code for a probe, which reports once per test. In a process other than Vitest's, it
 * reports only once, without a test ID.
 */
function writeProbe(place: number, events: string): string {
  return `((event = JSON.stringify({ type: 'reached', place: ${place}, id: globalThis.runningTest?.getStore() })) =>
    (globalThis.reportedEvents ??= new Set()).has(event) || (reportedEvents.add(event),
    globalThis.process?.getBuiltinModule('fs').appendFileSync(${JSON.stringify(events)}, event + '\\n')))()`;
}
