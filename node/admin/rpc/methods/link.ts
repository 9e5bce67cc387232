import * as v from 'valibot';
import { labelOfKey16, resourceHost } from '../../../../protocol/sites/label.ts';
import { fields } from '../../../platform/terminal.ts';
import { nullable, text } from '../results/fields.ts';
import { type Naming, resourceOf } from '../results/names.ts';
import { method } from './method.ts';

export const link = method({
  summary: 'Print the DNS name of a resource',
  rights: 'operator',
  params: v.strictObject({ url: text('URL of the resource') }),
  result: v.object({
    url: text('The URL in the call'),
    key: text('Canonical key'),
    key16: text('Anonymous name, 32 hex digits'),
    label: text('The key16 in base32, the first label of the DNS name'),
    name: nullable(text('DNS name of a PoP that stores the resource; null if the site has no zone')),
    link: nullable(text('URL with that name')),
  }),
  command: { section: 'access', usage: '<URL>' },

  run({ url }, daemon: Pick<Naming, 'names' | 'sites'>) {
    const { key16, key, site } = resourceOf(daemon, url);
    const zone = site === undefined ? undefined : daemon.sites.ofId(site)?.zone?.replace(/\.$/, '');
    const name = zone === undefined ? null : resourceHost(key16, zone);
    const path = key?.slice(key.indexOf('/'));
    return {
      url,
      key: key ?? key16,
      key16,
      label: labelOfKey16(key16),
      name,
      link: name === null || path === undefined ? null : `http://${name.replace(/\.$/, '')}${path}`,
    };
  },

  print: ({ key, key16, label, name, link: url }) =>
    fields([
      ['key', key],
      ['key16', key16],
      ['label', label],
      ['name', name ?? 'none: the site has no zone'],
      ['link', url],
    ]),
});
