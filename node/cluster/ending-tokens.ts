import type { PopId } from '../../protocol/core/ids.ts';
import { type Problem, problem } from '../../protocol/core/problems.ts';
import type { PurgeToken, TokenSet } from '../../protocol/purge/invalidation/tokens.ts';
import { instant } from '../platform/terminal.ts';

/** How long before its end a token is announced, ms. A customer needs time to install the next one. */
const NOTICE_MS = 14 * 86_400_000;

/** Whether a token still works, but not for long. */
export const expiresSoon = ({ expiresAt }: Pick<PurgeToken, 'expiresAt'>, now: number): boolean =>
  expiresAt !== null && expiresAt > now && expiresAt - now <= NOTICE_MS;

/** Yields one problem for the tokens that expire soon, and one for those that have ended with a PoP. */
export function* tokenProblems(
  tokens: TokenSet,
  now: number,
  nameOf: (pop: PopId) => string | undefined,
): Iterable<Problem> {
  const { unrevoked } = tokens;
  const remedy = 'give the site a new one from `presage token create`, and revoke the old one';
  const about = (first: PurgeToken, what: string, all: readonly PurgeToken[]) =>
    `the purge token ${first.name} of the site ${first.site} ${what}` +
    (all.length > 1 ? `; \`presage token list\` shows ${all.length - 1} more` : '');
  const expiring = unrevoked
    .filter((token) => expiresSoon(token, now))
    .sort((a, b) => (a.expiresAt ?? 0) - (b.expiresAt ?? 0));
  const [next] = expiring;
  if (next)
    yield problem('TOKEN_EXPIRES', about(next, `expires at ${instant(next.expiresAt)}`, expiring), remedy);
  const suspect = unrevoked.filter((token) => tokens.suspectOf(token));
  const [first] = suspect;
  const pop = first && tokens.suspectOf(first);
  if (!first || !pop) return;
  const what = `is refused, because it comes from the revoked PoP ${nameOf(pop) ?? pop}`;
  yield problem('TOKEN_UNTRUSTED', about(first, what, suspect), remedy);
}
