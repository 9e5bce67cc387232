import type { Endpoint } from '../../../config/units.ts';
import type { Adapter, FrontLayout } from './adapter.ts';
import { refusal, requestHead } from './request.ts';

/** Varnish accepts header lines of 8 KiB. */
const TOKENS_PER_BAN = 128;

/** Varnish stores the tokens with each response, and a downstream purge bans them. `xkey` needs a further package. */
export const varnish: Adapter = {
  log: '/var/log/varnish/presage.log',
  mark: (fields, lease) => [
    ...fields,
    ['presage-lease', `${lease?.seconds ?? 0}s`],
    ['presage-tokens', lease?.tokens.join(' ') ?? ''],
  ],

  purger({ address, secret }) {
    const ban = async (pattern: string) => {
      const headers = { 'presage-recall': secret, 'presage-tokens': pattern };
      const { status } = await requestHead(address, { method: 'PURGE', headers });
      if (status !== 204) throw refusal(status);
    };
    return {
      async remove(tokens) {
        for (let at = 0; at < tokens.length; at += TOKENS_PER_BAN)
          await ban(tokens.slice(at, at + TOKENS_PER_BAN).join('|'));
      },
      removeAll: () => ban('.'),
    };
  },

  configure: (layout) => [
    {
      path: '/etc/varnish/default.vcl',
      content: [start, clientSide, backendSide].map((part) => part(layout)).join('\n'),
    },
  ],
};

const backend = ({ host, port }: Endpoint, index: number) =>
  `backend presage${index} { .host = "${host}"; .port = "${port}"; .connect_timeout = 2s; }`;

const start = ({ log, daemon, backups }: FrontLayout) => `\
vcl 4.1;
import std;

# Presage counts the requests that reach it, and reads the others from the log of this command:
# varnishncsa -a -w '${log}' -q 'VCL_call eq "HIT"' -F 'presage-hit %{%s}t %h %m %s %b %{Host}i %U%q'

${[daemon, ...backups].map(backend).join('\n')}
`;

const clientSide = ({ name, secret }: FrontLayout) => `\
sub vcl_recv {
  if (req.method == "PURGE" && req.http.Presage-Recall == "${secret}") {
    if (std.ban("obj.http.Presage-Tokens ~ " + req.http.Presage-Tokens)) { return (synth(204)); }
    return (synth(400));
  }
  set req.http.Presage-Front = "${name}";
  # A TLS proxy such as hitch reports its port by the PROXY protocol.
  set req.http.X-Forwarded-Proto = "http";
  if (std.port(server.ip) == 443) { set req.http.X-Forwarded-Proto = "https"; }
  if (req.restarts == 0) { set req.grace = 0s; } else { set req.grace = 1h; }
  if (req.method == "GET" && req.http.Upgrade ~ "(?i)^websocket$") { return (pipe); }
  if (req.method !~ "^(GET|HEAD)$" || req.http.Authorization) { return (pass); }
  return (hash);
}

sub vcl_hash {
  hash_data(req.http.X-Forwarded-Proto);
}

sub vcl_pipe {
  set bereq.http.Upgrade = req.http.Upgrade;
  set bereq.http.Connection = "upgrade, close";
}

sub vcl_miss {
  # Varnish would otherwise fetch a whole large file.
  if (req.http.Range || req.method == "HEAD") { return (pass); }
}

sub vcl_deliver {
  unset resp.http.Presage-Lease;
  unset resp.http.Presage-Tokens;
}

sub vcl_synth {
  # No daemon has responded. The second attempt accepts a response in its grace period.
  if (resp.status == 503 && req.restarts == 0 && req.method ~ "^(GET|HEAD)$") { return (restart); }
}
`;

const backendSide = ({ backups, servesStale }: FrontLayout) => `\
sub vcl_backend_fetch {
${backups.map((_, at) => `  if (bereq.retries == ${at + 1}) { set bereq.backend = presage${at + 1}; }\n`).join('')}\
}

sub vcl_backend_error {
  # Varnish itself refuses to repeat a request whose body it has sent.
  if (bereq.retries < ${backups.length} && (bereq.method ~ "^(GET|HEAD)$" || bereq.http.Content-Length ~ "^[1-9]")) {
    return (retry);
  }
  return (abandon);
}

sub vcl_backend_response {
  # Only the lease allows caching.
  if (beresp.http.Presage-Lease ~ "^[1-9]") {
    set beresp.ttl = std.duration(beresp.http.Presage-Lease, 0s);
    set beresp.grace = ${servesStale ? '1h' : '0s'};
  } else {
    set beresp.ttl = 10s;
    set beresp.uncacheable = true;
  }
  return (deliver);
}
`;
