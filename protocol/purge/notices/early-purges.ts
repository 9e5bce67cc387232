import type { Notice } from './notice.ts';
import type { NoticeRequest } from './steps.ts';

/**
 * The purges that this PoP issues before its first reconciliation. If its disk is an old backup and its clock is behind,
 * peers hold purges of it with higher numbers. Content that is fenced by those would survive these, so they must be
 * issued again.
 */
export class EarlyPurges {
  /** Requests by the id of their first notice. Undefined after the first reconciliation. */
  #requests: Map<string, { readonly seq: number; readonly request: NoticeRequest }> | undefined = new Map();
  /** Highest number among the notices of this PoP that peers have returned to it. */
  #returnedSeq = 0;

  has(id: string): boolean {
    return this.#requests?.has(id) === true;
  }

  add({ id, seq, kind }: Notice, request: NoticeRequest): void {
    if (kind === 'purge') this.#requests?.set(id, { seq, request });
  }

  delete(id: string): void {
    this.#requests?.delete(id);
  }

  /** Records a notice of this PoP that it did not have. */
  returned({ seq }: Pick<Notice, 'seq'>): void {
    this.#returnedSeq = Math.max(this.#returnedSeq, seq);
  }

  /** Ends the phase, and returns the requests whose numbers were too low, with the id of their first notice. */
  takeOutnumbered(): [id: string, request: NoticeRequest][] {
    const requests = [...(this.#requests ?? [])];
    this.#requests = undefined;
    return requests
      .filter(([, { seq }]) => seq <= this.#returnedSeq)
      .map(([id, { request }]) => [id, request]);
  }
}
