/**
 * A Vitest reporter that saves progress to a file, to help diagnose hung runs. It records which
 * files are running, the last test that finished in each, and any failures.
 */
import { writeFileSync } from 'node:fs';

const FAILURES_MAX = 20;

export default class ProgressReporter {
  #files = new Map();
  #failures = [];

  onTestModuleStart({ relativeModuleId }) {
    this.#files.set(relativeModuleId, 'its start');
    this.#write();
  }

  onTestCaseResult(test) {
    const file = test.module.relativeModuleId;
    this.#files.set(file, test.fullName);
    const { state, errors } = test.result();
    if (state === 'failed')
      this.#failures.push(`${file} › ${test.fullName}: ${errors[0]?.message}`);
    this.#write();
  }

  onTestModuleEnd({ relativeModuleId }) {
    this.#files.delete(relativeModuleId);
    this.#write();
  }

  #write() {
    const lines = [
      ...[...this.#files].map(([file, last]) => `running: ${file}, after: ${last}`),
      ...this.#failures.slice(0, FAILURES_MAX).map((failure) => `failed: ${failure}`),
    ];
    writeFileSync(process.env.HOLDFAST_TEST_PROGRESS, lines.join('\n'));
  }
}
