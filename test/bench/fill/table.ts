import { table } from '../../../node/platform/terminal.ts';
import { median, spread } from '../statistics.ts';
import { type Case, type Cost, type Costs, MIB } from './round.ts';

/** The medians of one cache in one case. */
export interface Row extends Case, Cost {
  readonly role: keyof Costs;
  readonly contender: string;
  /** `all` of each round. */
  readonly runs: readonly number[];
  /** Ratios to other contenders, by their names. Each is taken within a round. `range` is that of `all`. */
  readonly ratios: Readonly<Record<string, { all: number; main: number; range: [number, number] }>>;
}

/** Each round has the costs of the contenders in the order of `names`. */
export function rowsOf(
  played: Case,
  rounds: readonly Costs[][],
  names: readonly string[],
  references: readonly string[],
): Row[] {
  const roles = played.way === 'direct' ? (['member'] as const) : (['member', 'parent'] as const);
  return roles.flatMap((role) => {
    const costsOf = (name: string) => rounds.map((round) => (round[names.indexOf(name)] as Costs)[role]);
    return names.map((contender) => {
      const costs = costsOf(contender);
      const ratiosTo = (other: string) => {
        const of = (field: 'all' | 'main') =>
          costsOf(other).map((cost, round) => (costs[round] as Cost)[field] / cost[field]);
        return { all: median(of('all')), main: median(of('main')), range: spread(of('all')) };
      };
      const fields = Object.keys(costs[0] ?? {}) as (keyof Cost)[];
      const medians = fields.map((field) => [field, median(costs.map((cost) => cost[field] ?? 0))]);
      return {
        ...{ ...played, role, contender },
        ...(Object.fromEntries(medians) as Cost),
        runs: costs.map(({ all }) => all),
        ratios: Object.fromEntries(references.map((other) => [other, ratiosTo(other)])),
      };
    });
  });
}

export function tableOf(rows: readonly Row[], references: readonly string[]): string {
  const ratioTitles = references.flatMap((name) => [`>all ÷ ${name}`, '>range', `>main ÷ ${name}`]);
  const lines = table(
    [
      ...['>MiB', 'request', 'way', 'at', 'contender', '>all', '>main'],
      ...[...ratioTitles, '>2 MB', '>end', '>pulled'],
    ],
    rows.map((row) => [
      ...[`${row.size / MIB}`, row.kind, row.way, row.role, row.contender],
      ...[row.all.toFixed(1), row.main.toFixed(1)],
      ...Object.values(row.ratios).flatMap(({ all, main, range }) => [
        all.toFixed(2),
        range.map((ratio) => ratio.toFixed(2)).join('-'),
        main.toFixed(2),
      ]),
      ...[row.startMs?.toFixed(0) ?? '', row.endMs?.toFixed(0) ?? '', row.pulled?.toFixed(2) ?? ''],
    ]),
  );
  return `${lines}
all, main: processor ms for each new MiB, in all threads and in the main thread
2 MB, end: ms until a client has that much of a file
pulled: share of the bytes that came from the other PoP. It should be 1 for a member with a parent, and otherwise 0.`;
}
