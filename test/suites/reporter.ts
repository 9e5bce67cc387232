import { appendFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Reporter, SerializedError, TestModule } from 'vitest/node';
import { ROOT } from '../support/package.ts';

/** Lists the failed tests of all parts of a run. */
export const FAILURES = join(ROOT, '.vitest-reports', 'failures.txt');
/** Lists their files, each after its duration in seconds. */
export const DURATIONS = join(ROOT, '.vitest-reports', 'durations.txt');
const MESSAGE_CHARS = 600;

function record(title: string, errors: readonly SerializedError[] = []): void {
  for (const { message, stack = '' } of errors) {
    const place = /\btest\/\S+:\d+/.exec(stack)?.[0] ?? '';
    appendFileSync(FAILURES, `FAILED ${title}\n  ${place} ${String(message).slice(0, MESSAGE_CHARS)}\n`);
  }
}

/** Saves failures and durations for the end of the output, because later parts print thousands of lines. */
export default class SuiteReporter implements Reporter {
  onTestRunEnd(files: readonly TestModule[], unhandled: readonly SerializedError[]): void {
    for (const file of files) {
      appendFileSync(
        DURATIONS,
        `${Math.round(file.diagnostic().duration / 1000)} ${file.relativeModuleId}\n`,
      );
      for (const suite of [file, ...file.children.allSuites()]) record(file.relativeModuleId, suite.errors());
      for (const test of file.children.allTests('failed'))
        record(`${file.relativeModuleId} > ${test.fullName}`, test.result().errors);
    }
    record('outside of a test', unhandled);
  }
}
