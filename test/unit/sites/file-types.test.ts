import { expect, test } from 'vitest';
import { fileKindOf, namesFile, namesStaticFile } from '../../../protocol/sites/file-types.ts';

test.each([
  ['example.com/film.MP4?v=a.php', 'video', true, true],
  ['/setup.exe', 'other', true, true],
  ['/users/j.doe', 'other', true, false],
  ['/session.json', 'data', true, false],
  ['/login.php?next=/a.png', 'page', false, false],
  ['example.zip/', 'page', false, false],
  ['/a.css/edit', 'page', false, false],
])('the extension of %s suggests the kind %s', (url, ...expected) => {
  expect([fileKindOf(url), namesFile(url), namesStaticFile(url)]).toEqual(expected);
});
