/** The choices of `--format`. */
export const LOG_FORMATS = [
  'auto',
  'combined',
  'json',
  'w3c',
  'squid',
  'aws',
  'haproxy',
  'envoy',
  'bunny',
  'lancache',
  'nginx-proxy-manager',
  'nexus',
  'artifactory',
  'csv',
  'tsv',
] as const;

export type NamedFormat = (typeof LOG_FORMATS)[number];

/** A name, a `log_format` of nginx, or a mapping of fields. */
export type LogFormat = NamedFormat | `${string}$${string}` | `${string}=${string}`;

export const isNamedFormat = (text: string): text is NamedFormat => LOG_FORMATS.some((name) => name === text);
export const isLogFormat = (text: string): text is LogFormat => isNamedFormat(text) || /[$=]/.test(text);
