# An example. docs/guides/fronts.md shows how to generate this file for your PoP.
# /etc/varnish/default.vcl, from `presage front config`
vcl 4.1;
import std;

# Presage counts the requests that reach it, and reads the others from the log of this command:
# varnishncsa -a -w '/var/log/varnish/presage.log' -q 'VCL_call eq "HIT"' -F 'presage-hit %{%s}t %h %m %s %b %{Host}i %U%q'

backend presage0 { .host = "127.0.0.1"; .port = "8080"; .connect_timeout = 2s; }
backend presage1 { .host = "10.0.0.2"; .port = "8080"; .connect_timeout = 2s; }

sub vcl_recv {
  if (req.method == "PURGE" && req.http.Presage-Recall == "SECRET-OF-THE-POP") {
    if (std.ban("obj.http.Presage-Tokens ~ " + req.http.Presage-Tokens)) { return (synth(204)); }
    return (synth(400));
  }
  set req.http.Presage-Front = "fra1";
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

sub vcl_backend_fetch {
  if (bereq.retries == 1) { set bereq.backend = presage1; }
}

sub vcl_backend_error {
  # Varnish itself refuses to repeat a request whose body it has sent.
  if (bereq.retries < 1 && (bereq.method ~ "^(GET|HEAD)$" || bereq.http.Content-Length ~ "^[1-9]")) {
    return (retry);
  }
  return (abandon);
}

sub vcl_backend_response {
  # Only the lease allows caching.
  if (beresp.http.Presage-Lease ~ "^[1-9]") {
    set beresp.ttl = std.duration(beresp.http.Presage-Lease, 0s);
    set beresp.grace = 1h;
  } else {
    set beresp.ttl = 10s;
    set beresp.uncacheable = true;
  }
  return (deliver);
}
