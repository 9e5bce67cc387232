type Variables = Readonly<Record<string, string | undefined>>;

/** What follows the name of a Service in the variables that Kubernetes sets for it. */
const OF_SERVICE =
  /^_(?:SERVICE_HOST|SERVICE_PORT(?:_\w+)?|PORT(?:_\d+_(?:TCP|UDP|SCTP)(?:_(?:PROTO|PORT|ADDR))?)?)$/;

/** Leaves out the variables of Kubernetes for Services such as `presage` or `presage-dns`, which look like those of Presage. */
export function withoutServiceLinks(env: Variables): Variables {
  const services = Object.entries(env).flatMap(([name, value = '']) =>
    /^PRESAGE(?:_\w+)?_PORT$/.test(name) && /^(?:tcp|udp|sctp):\/\//.test(value)
      ? name.slice(0, -'_PORT'.length)
      : [],
  );
  const isLink = (name: string) =>
    services.some((service) => name.startsWith(service) && OF_SERVICE.test(name.slice(service.length)));
  return Object.fromEntries(Object.entries(env).filter(([name]) => !isLink(name)));
}
