/**
 * Runs the real CLI and the `holdfast console` HTTP API against one case's database and namespace.
 */
import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import type {
  EffectReport,
  JobReport,
  ReportPage,
} from '../../../../packages/holdfast/src/model/jobs.ts';
import { CONSOLE_HEADER } from '../../../../packages/holdfast/src/operator/console/protocol.ts';
import { bundled } from '../../../../scripts/bundled.ts';
import type { Place } from '../jobs/scene.ts';
import { until } from '../jobs/waiting.ts';

export type Tool = 'console' | 'command';
export type Query = Readonly<Record<string, string>>;

interface Lists {
  readonly jobs: JobReport;
  readonly effects: EffectReport;
}

/** Small enough that listing 500 customers' jobs takes several pages. */
const PAGE_SIZE = '200';

export function bundleCommand(): string {
  return bundled('packages/holdfast/src/cli/main.ts');
}

export class Tools {
  readonly #place: Place;
  #consoleUrl = '';

  constructor(place: Place) {
    this.#place = place;
  }

  async open(): Promise<this> {
    const server = spawn(
      process.execPath,
      this.#toArguments(['console', '--port=0', '--allow-actions']),
    );
    this.#place.context.cleanup(() => server.kill('SIGKILL'));
    let output = '';
    server.stderr.on('data', (chunk) => (output += chunk));
    this.#consoleUrl = await until(() => {
      assert.equal(server.exitCode, null, output);
      return /http:\S+/.exec(output)?.[0];
    }, 'the console');
    return this;
  }

  run(
    words: readonly string[],
    input = '',
  ): Promise<{ code: number | null; stdout: string; stderr: string }> {
    return new Promise((resolve) => {
      const child = execFile(
        process.execPath,
        this.#toArguments(words),
        { timeout: 60_000 },
        (_, stdout, stderr) => resolve({ code: child.exitCode, stdout, stderr }),
      );
      child.stdin!.end(input);
    });
  }

  async request(query: Query, init?: RequestInit): Promise<{ status: number; text: string }> {
    const headers = { [CONSOLE_HEADER]: '1', connection: 'close' };
    const response = await fetch(`${this.#consoleUrl}?${new URLSearchParams(query)}`, {
      ...init,
      headers,
    });
    return { status: response.status, text: await response.text() };
  }

  async list<L extends keyof Lists>(tool: Tool, list: L, filter: Query = {}): Promise<Lists[L][]> {
    const query = { ...filter, limit: PAGE_SIZE };
    const flags = Object.entries(query).map(([name, value]) => `--${name}=${value}`);
    const { items, next } = await this.read<ReportPage<Lists[L]>>(tool, { api: list, ...query }, [
      list,
      ...flags,
    ]);
    return [...items, ...(next ? await this.list(tool, list, { ...filter, after: next }) : [])];
  }

  async read<T>(tool: Tool, query: Query, words: readonly string[]): Promise<T> {
    if (tool === 'console') {
      const { status, text } = await this.request(query);
      assert.equal(status, 200, text);
      return JSON.parse(text);
    }
    const { code, stdout, stderr } = await this.run([...words, '--json']);
    assert.equal(code, 0, stderr);
    return JSON.parse(stdout);
  }

  #toArguments(words: readonly string[]): string[] {
    const { database, namespace } = this.#place;
    return [
      bundleCommand(),
      ...words,
      `--database=${database.address}`,
      `--namespace=${namespace}`,
    ];
  }
}
