export const CONTENDERS = ['nginx', 'nginx-shield', 'presage'] as const;
export type ContenderName = (typeof CONTENDERS)[number];

export const SERVICES = ['http', 'origin', 'shield', 'p2p', 'transfer', 'metrics', 'tick'] as const;
export type Service = (typeof SERVICES)[number];

/** Each service of each contender has a port of its own, by which the delay line attributes packets. */
export const FIRST_PORT = 20_000;
export const CONTENDERS_MAX = 12;
export const PORTS = CONTENDERS_MAX * SERVICES.length;

/** Contenders other than the usual three have a number in place of a name. */
export const portOf = (contender: ContenderName | number, service: Service): number =>
  FIRST_PORT +
  SERVICES.length * (typeof contender === 'number' ? contender : CONTENDERS.indexOf(contender)) +
  SERVICES.indexOf(service);

export const addressOf = (site: number): string => `10.46.${site}.2`;
/** The address from which clients reach a site, without delay. */
export const gatewayOf = (site: number): string => `10.46.${site}.1`;
export const siteOf = (address: string): number => Number(address.split('.')[2]);
