import { basename, dirname } from 'node:path';
import { printEndpoint } from '../../../config/units.ts';
import { hostOf } from '../../messages/messages.ts';
import type { Adapter, FrontLayout } from './adapter.ts';
import { leaseOnly } from './lease.ts';
import { forEachConcurrently, refusal, requestHead } from './request.ts';

/** Above this number of URLs, a downstream purge starts a new cache generation, which takes one request. */
const URLS_MAX = 128;

/** Apache Traffic Server 9. A downstream purge sends PURGE for each URL, because it cannot search by header. */
export const ats: Adapter = {
  log: '/var/log/trafficserver/presage.log',
  // Vary by the client's scheme. The front's cache key has only that of the mapped URL, the same for all clients.
  mark: (fields, lease) => leaseOnly.mark(lease ? [...fields, ['vary', 'x-forwarded-proto']] : fields, lease),
  nameOf: (request) => [hostOf(request), request.url].join(' '),

  purger({ address, secret }) {
    const remove = async (name: string) => {
      const [host = '', path] = name.split(' ');
      const { status } = await requestHead(address, { method: 'PURGE', path, headers: { host } });
      if (status !== 200 && status !== 404) throw refusal(status);
    };
    const removeAll = async () => {
      const { status } = await requestHead(address, {
        method: 'PURGE',
        headers: { 'presage-recall': secret },
      });
      if (status !== 200) throw refusal(status);
    };
    return {
      remove: (_tokens, names) =>
        names.length > URLS_MAX ? removeAll() : forEachConcurrently(names, remove),
      removeAll,
    };
  },

  configure: (layout) =>
    Object.entries(FILES).map(([name, write]) => ({
      path: `/etc/trafficserver/${name}`,
      content: write(layout),
    })),
};

const FILES: Readonly<Record<string, (layout: FrontLayout) => string>> = {
  'records.config': ({ address, log }) => `\
CONFIG proxy.config.http.server_ports STRING ${address.port}
CONFIG proxy.config.url_remap.pristine_host_hdr INT 1
CONFIG proxy.config.http.no_dns_just_forward_to_parent INT 1
CONFIG proxy.config.http.uncacheable_requests_bypass_parent INT 0
CONFIG proxy.config.http.parent_proxy.self_detect INT 0
CONFIG proxy.config.http.parent_proxy.retry_time INT 1
CONFIG proxy.config.http.parent_proxy.total_connect_attempts INT 6
CONFIG proxy.config.http.keep_alive_no_activity_timeout_out INT 30
CONFIG proxy.config.http.negative_revalidating_enabled INT 0
CONFIG proxy.config.http.cache.max_stale_age INT 0
# A downstream purge must not be confirmed before the disk cache is loaded.
CONFIG proxy.config.http.wait_for_cache INT 1
CONFIG proxy.config.log.logfile_dir STRING ${dirname(log)}
CONFIG proxy.config.log.max_secs_per_buffer INT 1
CONFIG proxy.config.log.periodic_tasks_interval INT 1
`,
  'remap.config': ({ secret }) => `\
# The target is only a name. parent.config has the addresses.
map / http://presage.invalid/ \\
  @plugin=header_rewrite.so @pparam=presage.config \\
  @plugin=remap_purge.so @pparam=--header=Presage-Recall @pparam=--secret=${secret} \\
  @pparam=--state-file=/var/cache/trafficserver/presage.generation
`,
  'presage.config': ({ name }) => `\
cond %{REMAP_PSEUDO_HOOK}
  set-header Presage-Front "${name}"
  set-header X-Forwarded-Proto "http"
cond %{REMAP_PSEUDO_HOOK}
cond %{INBOUND:TLS} /./
  set-header X-Forwarded-Proto "https"
`,
  'parent.config': ({ daemon, backups }) =>
    `dest_domain=. parent="${[daemon, ...backups].map(printEndpoint).join(';')}" round_robin=false go_direct=false parent_is_proxy=false\n`,
  'logging.yaml': ({ log }) => `\
logging:
  formats:
    - name: presage
      format: 'presage-hit %<cqtq> %<chi> %<cqhm> %<pssc> %<pscl> %<{Host}cqh> %<cquuc>'
  filters:
    - name: presage
      action: accept
      # No parent has responded. The cache result would omit some collapsed requests.
      condition: sssc MATCH 0
  logs:
    - filename: '${basename(log)}'
      format: presage
      filters: [presage]
`,
};
