import type { Key16 } from '../../../protocol/core/ids.ts';
import type {
  ClientSocket,
  HttpRequest,
  HttpResponse,
  OwnResponse,
  RequestHead,
} from '../messages/messages.ts';
import type { StoredResponse } from './stored-response.ts';

/** A response to a front, which may not cache it unless it gets a lease. */
export interface PendingLease {
  /**
   * Adds the lease headers for the front to a head. Call it when the head is written, so that each purge either
   * prevents the lease or ends it. Only a response that is exactly `stored` gets a lease.
   */
  mark(status: number, head: readonly string[], stored: StoredResponse | undefined): string[];
  /** Reports that nothing more will be written. */
  end(): void;
}

/** Controls for how long the cache in front of the edge reuses responses. */
export interface LeaseIssuer {
  /** Returns the response if the request is for a test resource. */
  answerTest(head: Omit<RequestHead, 'socket'>, socket: ClientSocket): OwnResponse | undefined;
  /** `sharedAs` is the requested resource, unless the response is only for this client. */
  issue(message: HttpRequest, response: HttpResponse, sharedAs: Key16 | undefined): PendingLease;
  /** Removes a resource from the front. Waits only briefly, and never throws. */
  invalidate(key16: Key16): Promise<void>;
}
