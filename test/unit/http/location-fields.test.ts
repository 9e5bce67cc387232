import { expect, it } from 'vitest';
import { isDropped } from '../../../node/http/semantics/request-fields.ts';

it.each(['cf-ipcountry', 'cf_ipcountry', 'cf-region-code', 'cloudfront-viewer-country'])(
  'keeps the %s of a client from the origin',
  (name) => expect([isDropped(name, true), isDropped(name, false)]).toEqual([true, true]),
);
