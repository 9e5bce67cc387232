/** The choices of `--format`. */
export const LOG_FORMATS = [
  'auto',
  'combined',
  'json',
  'w3c',
  'squid',
  'aws',
  'haproxy',
  'csv',
  'tsv',
] as const;

export type LogFormat = (typeof LOG_FORMATS)[number];
