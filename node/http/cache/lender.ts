import type { Key16 } from '../../../protocol/ids.ts';
import type { HttpRequest, HttpResponse } from '../messages/messages.ts';
import type { StoredResponse } from './stored-response.ts';

/** A response to a front, which may not cache it unless it gets a lease. */
export interface Loan {
  /** The stored response that is about to be sent. No other response gets a lease. */
  stored: StoredResponse | undefined;
  /** Reports that nothing more will be written. */
  end(): void;
}

/** Controls for how long the cache in front of the edge reuses responses. */
export interface Lender {
  /** Responds if the request is for a test resource, and returns whether it was. */
  answerTest(message: HttpRequest, response: HttpResponse): boolean;
  /**
   * Adds the terms for the front to the head of the response, when that is written. `sharedAs` is the requested
   * resource, unless the response is only for this client.
   */
  lend(message: HttpRequest, response: HttpResponse, sharedAs: Key16 | undefined): Loan;
  /** Removes a resource from the front. Waits only briefly, and never throws. */
  invalidate(key16: Key16): Promise<void>;
}
