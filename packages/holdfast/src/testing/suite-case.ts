/**
 * A conformance test that works with any test runner:
 * `for (const { name, run } of suite) test(name, run)`.
 */
/** @beta */
export interface SuiteCase {
  readonly name: string;
  /** Rejects if the test fails. */
  readonly run: () => Promise<void>;
}
