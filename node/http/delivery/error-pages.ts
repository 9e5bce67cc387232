import { STATUS_CODES } from 'node:http';
import type { Resolved } from '../admission/request.ts';
import { bodyInMemory, type Reply } from '../cache/reply.ts';
import { headerOf, type RequestHead } from '../messages/messages.ts';

/** A browser names HTML first. So does the HTTP client of Java, which follows it with GIF. */
const BROWSER = /^text\/html(?!, image\/gif)/i;
/** The fields that describe the replaced body. */
const REPLACED = /^(?:content-.*|.*-digest|etag|last-modified|expires|accept-ranges|.*-control)$/;

const ADVICE: Readonly<Record<number, string>> = {
  401: 'This page needs a valid link or a sign-in.',
  403: 'You have no access to this page.',
  404: 'There is no page at this address.',
  410: 'This page has been removed.',
  421: 'No site is set up for this address.',
  429: 'There were too many requests. Please wait a moment.',
};

/** It repeats nothing of the request, and loads nothing. */
function plainPage({ status, advice: own, source }: Reply): string {
  const title = `${status} ${STATUS_CODES[status] ?? 'Error'}`;
  const advice =
    status >= 500 ? 'This site is not available right now. Please try again later.' : ADVICE[status];
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<meta name="color-scheme" content="light dark">
<title>${title}</title>
<body style="font: 1rem/1.5 system-ui, sans-serif; max-width: 36rem; margin: 20vh auto; padding: 0 1rem">
<h1>${title}</h1>
<p>${own ?? advice ?? 'This request cannot be served.'}</p>
<small>${source.error ?? ''}</small>
`;
}

/**
 * Gives a browser the site's page for an error, or a plain one if the error is this PoP's. The pages are part of the
 * charter, so they need no origin. Other clients get the reply as it is.
 */
export function withErrorPage(
  reply: Reply,
  head: Pick<RequestHead, 'rawHeaders'>,
  resolved: Resolved | undefined,
): Reply {
  const { status, source, fields, personal } = reply;
  if (status < 400 || !BROWSER.test(headerOf(head, 'accept') ?? '')) return reply;
  const responder = source.action?.kind === 'respond' ? source.action.rule.settings : undefined;
  if (responder?.body !== undefined) return reply;
  const pages = resolved?.effectiveRules.settings.errorPages;
  const own = pages?.[status] ?? pages?.[`${Math.floor(status / 100)}xx`];
  if (!own && !responder && !source.error) return reply;
  const page = own ? own.replace(/\$status\b/g, String(status)) : plainPage(reply);
  return {
    status,
    fields: [
      ...fields.filter(([name]) => name === 'content-range' || !REPLACED.test(name)),
      ['content-type', 'text/html; charset=utf-8'],
      ['cache-control', 'no-store'],
    ],
    body: bodyInMemory(Buffer.from(page)),
    // Clear `stored`, or a front would cache the error page in place of the response.
    source: { ...source, stored: undefined },
    personal,
  };
}
