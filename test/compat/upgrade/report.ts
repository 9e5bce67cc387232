import { until } from '../../e2e/daemon.ts';

/** Prints progress and results as they arrive. */
export class Report {
  failures = 0;

  step(text: string): void {
    console.log(`${String(Math.round(performance.now() / 1000)).padStart(4)} s  ${text}`);
  }

  check(text: string, holds: boolean): void {
    if (!holds) this.failures += 1;
    console.log(`${holds ? '    ok' : 'FAILED'}  ${text}`);
  }

  async eventually(text: string, probe: () => Promise<boolean>): Promise<void> {
    const holds = await until(text, probe).then(
      () => true,
      () => false,
    );
    this.check(text, holds);
  }

  /** Checks that a list of faults is empty. */
  none(text: string, faults: readonly string[]): void {
    this.check(`${faults.length} ${text}`, faults.length === 0);
    this.quote(faults.slice(0, 10));
  }

  quote(lines: readonly string[]): void {
    for (const line of lines) console.log(`        | ${line}`);
  }
}
