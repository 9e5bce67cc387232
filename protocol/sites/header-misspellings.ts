/** Checks of conditions on headers, by what clients really send. */

import {
  checkName,
  checkPair,
  firstOf,
  pasted,
  type SpellingCheck,
  unless,
  withColon,
} from './misspellings.ts';

const NAMES =
  'user-agent referer authorization accept-language accept-encoding content-type cache-control x-forwarded-for x-forwarded-proto x-requested-with'.split(
    ' ',
  );
const CRAWLERS =
  'Googlebot bingbot GPTBot ClaudeBot CCBot AhrefsBot SemrushBot MJ12bot YandexBot Baiduspider Bytespider PetalBot Amazonbot Wget'.split(
    ' ',
  );
const CRAWLER = new RegExp(`(?<=^user-agent=\\*?)(?:${CRAWLERS.join('|')})(?=\\*)`, 'i');

/** Is equal for names that differ in separators, or in swapped or doubled letters. */
const lettersOf = (name: string): string =>
  [...name.toLowerCase().replace(/[_-]/g, '').replace(/(.)\1/g, '$1')].sort().join('');
const BY_LETTERS = new Map(NAMES.map((name) => [lettersOf(name), name]));

export const checkHeaderName: SpellingCheck = firstOf(
  checkName,
  unless('is not how this header is spelled', (name) => {
    const plain = name.replace(/^(?:\$?http_|(?:req\.)?http\.)(.*)/i, (_, rest: string) =>
      rest.replaceAll('_', '-'),
    );
    const meant = BY_LETTERS.get(lettersOf(plain)) ?? plain.toLowerCase();
    return meant === name.toLowerCase() ? name : meant;
  }),
);

const objectTo =
  (form: RegExp, why: string): SpellingCheck =>
  (entry) =>
    form.test(entry) ? { why } : undefined;

export const checkHeader: SpellingCheck = firstOf(
  pasted,
  withColon,
  checkPair(checkHeaderName),
  unless('is compared with the names of headers', (entry) =>
    entry.replace(/^\*\w*(?:bot|spider|crawl)\w*\*$/i, 'user-agent=$&'),
  ),
  unless('must equal the whole header', (entry) =>
    entry
      .replace(/^(user-agent|cookie)\*?=([\w-]+)$/i, '$1=*$2*')
      .replace(/^(accept)=(text\/html|image\/\w+)$/i, '$1=*$2*')
      .replace(
        /^(?:authorization=(?:bearer|basic)|accept-language=\w\w|content-type=multipart\/form-data)$/i,
        '$&*',
      )
      .replace(/^(referer|origin)=(?=[\w-]+\.)/i, '$1=*://')
      .replace(/^referer=(?:[\w*]+:\/\/[\w*.-]*|\*\.[\w.-]+)\.[a-z]+$/i, '$&/*')
      .replace(/^(origin=.*\w)\/\*?$/i, '$1'),
  ),
  unless('is not how this program spells its name, and case matters', (entry) =>
    entry.replace(
      CRAWLER,
      (name) => CRAWLERS.find((known) => known.toLowerCase() === name.toLowerCase()) ?? name,
    ),
  ),
  unless('is one entry, and not a list', (entry) => {
    const [, name, countries] = /^([\w-]*country[\w-]*=)(\w\w(?:[, ]+\w\w)+)$/i.exec(entry) ?? [];
    return countries?.split(/\W+/).map((country) => name + country) ?? entry;
  }),
  objectTo(/=(?:\d+\.){3}\d+\/\d+$/, 'compares text; `from` compares networks'),
  objectTo(
    /^(?:set-cookie|location|etag|last-modified|vary)(?:=|$)/i,
    'is a header of responses, but conditions see only the request',
  ),
);
