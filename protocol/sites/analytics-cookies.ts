import { memoized } from '../core/memoized.ts';
import { coverageOf, listed, patternOf } from './patterns.ts';

/** The cookies with which analytics and advertising count visits. No server is known to read them. */
const COUNTING =
  '_ga _ga_* _gid _gat _gat_* _gcl_* __utm* __gads __gpi _fbp _fbc _pk_* _hj* _clck _clsk _uet*';
/** The cookies of such tools that name a person or record consent. Some servers adapt their pages to them. */
const NAMING = '_gat* __hs* hubspotutk ajs_* Optanon* CookieConsent cookieconsent_*';

export const isCountingCookie = memoized(coverageOf(listed(COUNTING.split(' '), patternOf)));

export const isAnalyticsCookie = coverageOf(listed(`${COUNTING} ${NAMING}`.split(' '), patternOf));
