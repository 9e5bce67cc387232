import * as v from 'valibot';
import { LABEL_MAX } from '../../../../protocol/admin/monitoring/request-messages.ts';
import { SHOWN_URL_MAX } from '../../../../protocol/admin/monitoring/shown-url.ts';
import { printable } from '../../../platform/terminal.ts';
import { list, text } from './fields.ts';

export const optionalLabel = (description: string, max = LABEL_MAX) =>
  v.optional(v.pipe(v.string(), v.maxLength(max), v.description(description)));

/** Parameters of both `top` and `tail`. */
export const requestScope = {
  site: optionalLabel('Only this site'),
  pop: optionalLabel('Only the clients of this PoP'),
  match: optionalLabel('Only URLs that contain this text, as they are shown', SHOWN_URL_MAX),
};
export const SCOPE_OPTIONS = { site: '--site <ID>', pop: '--pop <NAME>', match: '--match <TEXT>' };

export const shownUrlFields = {
  site: text('Id of the site; empty for a host that is in no site'),
  url: text('host/path?query, with … in place of what could be a credential'),
};

export const gaps = {
  unreachable: list(v.string(), 'Names of the PoPs that are not included, because they are unreachable'),
  withheld: list(
    v.string(),
    'Sites whose `allow` excludes this PoP, so that others do not tell it their URLs',
  ),
};

export const gapLines = ({ unreachable, withheld }: Record<keyof typeof gaps, readonly string[]>): string[] =>
  [
    ...(unreachable.length > 0 ? [`Not included: ${unreachable.join(', ')}.`] : []),
    ...(withheld.length > 0
      ? [`For the URLs of ${withheld.join(', ')}, ask a PoP in the site's \`allow\`.`]
      : []),
  ].map(printable);
