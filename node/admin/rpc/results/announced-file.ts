import { coded } from '../../../../protocol/core/errors.ts';
import type { Drafts, LocatedFile } from '../../../http/preload/drafts.ts';
import { failureText, type PreloadNeeds } from './preload.ts';

/** Longest wait for the origin, real ms. */
const CHECK_MS = 5_000;
/** Statuses with which servers refuse HEAD alone. */
const NO_HEAD = [405, 501];

export interface FileCheck {
  /** Bytes. */
  readonly size?: number | undefined;
  readonly warning?: string | undefined;
}

/** Finds out whether a file can be replicated: from the rules, the store, or else a HEAD request. Never throws. */
export async function checkFile(
  { drafts, releases }: PreloadNeeds & { readonly drafts: Drafts },
  located: LocatedFile,
): Promise<FileCheck> {
  const { files, clock } = releases.parts;
  const late = new AbortController();
  const cancelTimer = clock.after(CHECK_MS, () => late.abort());
  try {
    const file = drafts.take(undefined).describe(located, {});
    const forbidden = files.forbids(file);
    if (forbidden) return { warning: failureText(forbidden) };
    const { stored } = (await files.find(file)) ?? {};
    if (stored?.status === 200) return { size: stored.file?.size ?? stored.replica.size };
    const { status, size, failure } = await files.probe(file, late.signal);
    if (failure?.reason === 'not-found')
      return {
        warning: `${failureText(failure)}; check the URL, or publish the file ten minutes before the start`,
      };
    if (failure) return { size, warning: failureText(failure) };
    if (status === 200 || NO_HEAD.includes(status)) return { size };
    return { warning: `the origin responds with ${status}, and only a 200 is replicated` };
  } catch (error) {
    const why = late.signal.aborted
      ? `the origin has not responded within ${CHECK_MS / 1000} s`
      : coded(error).message;
    return { warning: `the URL could not be checked: ${why}` };
  } finally {
    cancelTimer();
  }
}
