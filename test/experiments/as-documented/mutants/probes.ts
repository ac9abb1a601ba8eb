/**
 * Inserts a probe at each mutation site to report when it's reached. Unlike V8 coverage, probes
 * also work in child processes, bundles, and modules transformed by Vite.
 */
import { readFileSync } from 'node:fs';
import { parseAst } from 'vitest/node';
import type { Event } from './copy.ts';
import { compile, type Mutation, plant } from './mutations.ts';

interface SyntaxNode {
  readonly type?: string;
  readonly start: number;
  readonly end: number;
}

/** The expressions that mean the same inside `(probe, …)`, by their type or by the field of their parent. */
const TYPES = /^(Binary|Logical|Unary|Object|Array|New)Expression$/;
const FIELDS =
  /^(ExpressionStatement.expression|(Return|Throw)Statement.argument|VariableDeclarator.init|PropertyDefinition.value|AssignmentPattern.right|IfStatement.test)$/;

/** Returns the code of the file with its probes, which append to the file `events`. A place is an index into `mutations`. */
export function addProbes(file: string, mutations: readonly Mutation[], events: string): string {
  const source = readFileSync(file, 'utf8');
  const code = compile(source);
  const characters = code.split('');
  for (const [place, mutation] of mutations.entries()) {
    if (mutation.file !== file) continue;
    // An empty statement would change the layout before its place.
    const after = mutation.after.replace(/^\s*;$/, '$removed;');
    const changed = compile(plant(source, { ...mutation, after }));
    const offset = characters.findIndex((_, index) => code[index] !== changed[index]);
    const node = findExpression(parseAst(code), offset);
    const probe = writeProbe(place, events);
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

function writeProbe(place: number, events: string): string {
  const event: Event = { type: 'reached', place };
  const args = JSON.stringify([events, `${JSON.stringify(event)}\n`]);
  const report = `globalThis.process?.getBuiltinModule('fs').appendFileSync(...${args})`;
  return `(globalThis.reachedPlaces ??= new Set()).has(${place}) || (reachedPlaces.add(${place}), ${report})`;
}
