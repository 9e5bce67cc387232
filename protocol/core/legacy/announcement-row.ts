import { messageCodec } from '../wire/codec.ts';
import { boxed, orUndefined, record } from '../wire/fields.ts';
import { firstRows, key16, regionId, uint } from '../wire/schemas.ts';

const announcement = record({ key16, at: uint(), expect: uint(0x7fff_ffff), region: orUndefined(regionId) });

/** The announcement in a row of the table `announcements`, up to 0.7.0. It has no schemes. */
export const ANNOUNCEMENT_ROW_1 = messageCodec('announcement', boxed(firstRows(announcement, 1), 1));
