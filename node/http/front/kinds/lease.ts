import { printEndpoint } from '../../../config/units.ts';
import { OTHER_CACHE_CONTROL } from '../../semantics/cache-control.ts';
import { linesOf, membersOf } from '../../semantics/fields.ts';
import { ageValue } from '../../semantics/freshness.ts';
import type { Adapter, FrontLayout } from './adapter.ts';

/** Directives that could extend a lease. */
const REPLACED = /^(?:public|s-maxage|stale-while-revalidate|stale-if-error)\b/i;

/** Any cache that follows RFC 9111. It gets no downstream purges. The configuration is for HAProxy. */
export const leaseOnly: Adapter = {
  log: '/var/log/haproxy.log',

  mark(fields, lease) {
    const kept = membersOf(linesOf(fields, 'cache-control')).filter((member) => !REPLACED.test(member));
    const control = lease
      ? `s-maxage=${ageValue(fields) + lease.seconds}, stale-while-revalidate=0`
      : 'private';
    return [
      ...fields.filter(([name]) => !OTHER_CACHE_CONTROL.test(name)),
      ['cache-control', [...new Set([control, ...kept])].join(', ')],
    ];
  },

  configure: (layout) => [{ path: '/etc/haproxy/haproxy.cfg', content: haproxy(layout) }],
};

const haproxy = ({ address, daemon, backups, leaseSeconds }: FrontLayout) => `\
cache presage
  total-max-size 256
  max-object-size 1100000
  # HAProxy does not subtract Age from s-maxage.
  max-age ${leaseSeconds}
  process-vary on

listen presage
  mode http
  bind :${address.port}
  timeout connect 2s
  timeout client 60s
  timeout server 60s
  http-request set-header X-Forwarded-For %[src]
  http-request set-header X-Forwarded-Proto %[ssl_fc,iif(https,http)]
  http-request set-var(txn.host) req.hdr(host)
  http-request cache-use presage
  http-response cache-store presage

  # Presage counts the requests that reach it, and reads the others from the log.
  log /dev/log len 9000 local0
  log-format "presage-hit %Ts %ci %HM %ST %B %[var(txn.host)] %HPO%HQ"
  http-response set-log-level silent unless { res.cache_hit }

  # Prefer the first server, and repeat a failed request at the next one.
  balance first
  retries 3
  option redispatch 1
  retry-on conn-failure empty-response
  http-request disable-l7-retry unless METH_GET
${[daemon, ...backups].map((parent, at) => `  server presage${at} ${printEndpoint(parent)} check\n`).join('')}`;
