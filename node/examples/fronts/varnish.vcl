vcl 4.1;

# Varnish as the cache in front, Presage behind it. Start Presage with
#
#   presage start --origin https://origin.example.net --http 127.0.0.1:8080 --http-trusted 127.0.0.1 --syslog 127.0.0.1:5514
#
# and Varnish with `varnishd -a :8000 -f …/varnish.vcl`. Presage counts Varnish's misses itself. To report the cache
# hits as well, run
#
#   varnishncsa -q 'VCL_call eq "HIT"' -F '%{Host}i %h %l %u %t "%m %U%q %H" %s %b "%{Referer}i" "%{User-agent}i"' |
#     logger --server 127.0.0.1 --port 5514 --udp --rfc3164 --tag varnish

backend default {
  .host = "127.0.0.1";
  .port = "8080";
}

sub vcl_recv {
  # Presage trusts this header from Varnish, so clients must not choose it. Varnish adds X-Forwarded-For itself.
  set req.http.X-Forwarded-Proto = "http";
}

sub vcl_backend_response {
  # Varnish does not receive purges, so it caches for only ten seconds. That absorbs bursts, and a purge takes effect at
  # the next revalidation. The built-in VCL keeps private and no-store responses out of the cache.
  if (beresp.ttl > 10s) {
    set beresp.ttl = 10s;
  }
  set beresp.keep = 1h;
  set beresp.grace = 10s;
}
