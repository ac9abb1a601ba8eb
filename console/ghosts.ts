import type { RefusalRecord } from '../src/client/report/refusal-record.ts';
import type { StoredRecord } from '../src/engine/contract.ts';
import { parseToken, type Token } from '../src/model/token.ts';

export interface Ghost extends RefusalRecord {
  readonly key: string;
  readonly token: Token;
}

const REFUSAL_KEY = /^.*?\.holdfast\/refused\/([^/]+)\/[^/]+$/s;

export function parseGhost({ key, value }: Pick<StoredRecord, 'key' | 'value'>): Ghost | undefined {
  // Any client with write permission may have written this key, so its content is not trusted.
  try {
    const record = parseRecord(value);
    return record && { ...record, key, token: parseToken(REFUSAL_KEY.exec(key)?.[1]) };
  } catch {
    return undefined;
  }
}

function parseRecord(value: string): RefusalRecord | undefined {
  const { guard, resource, holder, mark, times, firstMs, lastMs } = JSON.parse(value);
  const named = typeof guard === 'string' && typeof resource === 'string';
  if (!named || ![times, firstMs, lastMs].every(Number.isFinite)) return undefined;
  return {
    guard,
    resource,
    holder: textOrNothing(holder),
    mark: Number.isSafeInteger(mark) ? mark : undefined,
    times,
    firstMs,
    lastMs,
  };
}

function textOrNothing(value: unknown): string | undefined {
  return typeof value === 'string' ? value : undefined;
}
