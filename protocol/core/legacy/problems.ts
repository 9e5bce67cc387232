import type { Problem, ProblemCode } from '../problems.ts';

/**
 * a4e6b54 and 27ecf3a2 have no codes, and recognize these problems by the start of their sentences. The sentences here
 * are part of `report/1`, and must never change.
 */
const OPENINGS: readonly (readonly [ProblemCode, (subject: string) => string])[] = [
  ['NO_QUORUM', () => 'the cluster has decided nothing'],
  ['NO_PEER', () => 'no peer is connected'],
  ['PURGES_UNRECONCILED', () => 'purges are not reconciled'],
  ['PURGES_AWAITED', () => 'purges are not reconciled'],
  ['PEER_LEFT_BEHIND', (pop) => `${pop} cannot follow the cluster`],
  // Those releases only show this one. A newer PoP also sends `report/1` while it has not met every member.
  ['PEER_UNREACHABLE', (pop) => `${pop} cannot be reached`],
];

/** Returns the code and the subject of a problem that has only its sentence. */
export function readProblem1(what: string): Pick<Problem, 'code' | 'subject'> {
  const [firstWord = ''] = what.split(' ', 1);
  const [code = 'OTHER'] = OPENINGS.find(([, opening]) => what.startsWith(opening(firstWord))) ?? [];
  return { code, subject: code.startsWith('PEER_') ? firstWord : '' };
}

/** Returns a sentence from which `readProblem1` and those releases recognize a problem, however it is worded today. */
export function writeProblem1({ code, subject, what }: Omit<Problem, 'remedy'>): string {
  const opening = OPENINGS.find(([known]) => known === code)?.[1](subject);
  return opening === undefined || what.startsWith(opening) ? what : opening;
}

/** Reads a line of `lacks`, for a daemon whose `status` has no `problems`. */
export function readLack(lack: string): Problem {
  const [, what = lack, remedy = null] = /^(.*): (.*)$/.exec(lack) ?? [];
  return { ...readProblem1(what), what, remedy };
}
