import { expect, it } from 'vitest';
import { mayExpire } from '../../../protocol/sites/url-tokens.ts';

it.each([
  'h/files/5e814704a28d9bc1914ff19fa0c4a00a/report.pdf',
  'h/files/5e814704a28d9bc1914ff19fa0c4a00a/app.js',
  'h/s/_e4Nc3iduzkWRm01TBBNYw,2147483647/film.mp4',
  'h/s/KQWxnrpTZEmhcda/download',
  'h/1798761600/short/film.mp4',
  'h/exp=1798761600~acl=%2F*~hmac=9f86d081884c7d65/index.m3u8',
  'h/exports/550e8400-e29b-41d4-a716-446655440000.zip',
  'h/report.pdf?st=_e4Nc3iduzkWRm01TBBNYw',
  'h/app.js?v=2&e=1798761600',
])('%s may expire', (url) => expect(mayExpire(url)).toBe(true));

it.each([
  'a1b2c3d4e5f6a7b8c9d0e1.example/',
  'h/2026/the-10-best-caches-of-2026/',
  'h/uploads/a-photo-of-the-harbor-1024x768.jpg',
  'h/static/main.9f86d081884c7d659a2f.js',
  'h/style.css?ver=1798761600',
])('%s does not', (url) => expect(mayExpire(url)).toBe(false));
