/**
 * A lock API client that validates every response and every accepted request against the OpenAPI
 * file.
 */
import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { Ajv2020 } from 'ajv/dist/2020.js';
import { expect } from 'vitest';
import type { GrantData } from '../../../packages/holdfast/src/model/grant.ts';

export const OPENAPI = readFileSync('docs/openapi.json', 'utf8');

/**
 * The OpenAPI file allows extra fields, so that later versions can add some. In these tests, an
 * undocumented field is an error.
 */
const { paths, components } = JSON.parse(OPENAPI, (_, value) =>
  value.type === 'object' ? { ...value, additionalProperties: false } : value,
);
const ajv = new Ajv2020({ strict: false, validateFormats: false }).addSchema({ components }, 'api');

export function schemaErrors({ $ref }: { $ref: string }, value: unknown): unknown[] {
  return ajv.validate(`api${$ref}`, value) ? [] : ajv.errors!;
}

/** The combined fields of all responses. */
export interface Answer {
  readonly status: number;
  readonly handle: string;
  readonly grant: GrantData & { readonly token: number };
  readonly holders: readonly object[];
  readonly waiters: readonly object[];
}

export class Caller {
  readonly #url: string;
  readonly #headers: Record<string, string>;

  constructor(url: string, headers: Record<string, string> = {}) {
    this.#url = url;
    this.#headers = headers;
  }

  acquire(
    body: object | string,
    key: string = randomUUID(),
    signal: AbortSignal | null = null,
  ): Promise<Answer> {
    return this.#send('/acquire', body, { headers: { 'idempotency-key': key }, signal });
  }

  renew({ handle }: Pick<Answer, 'handle'>): Promise<Answer> {
    return this.#send('/renew', { handle });
  }

  release({ handle }: Pick<Answer, 'handle'>): Promise<Answer> {
    return this.#send('/release', { handle });
  }

  inspect(name: string): Promise<Answer> {
    return this.#send(`?name=${encodeURIComponent(name)}`);
  }

  async #send(
    path: string,
    body?: object | string,
    init: { headers?: object; signal?: AbortSignal | null } = {},
  ): Promise<Answer> {
    const method = body ? 'post' : 'get';
    const response = await fetch(`${this.#url}/v1/locks${path}`, {
      ...init,
      method,
      headers: { 'content-type': 'application/json', ...this.#headers, ...init.headers },
      body: typeof body === 'string' ? body : JSON.stringify(body),
    });
    const answer = (await response.json()) as Answer;
    const { requestBody, responses } = paths[`/v1/locks${path.split('?')[0]}`][method];
    const { content } = responses[response.status] ?? components.responses.Problem;
    expect(schemaErrors(content[response.headers.get('content-type')!].schema, answer)).toEqual([]);
    if (response.ok && body)
      expect(schemaErrors(requestBody.content['application/json'].schema, body)).toEqual([]);
    return { ...answer, status: response.status };
  }
}
