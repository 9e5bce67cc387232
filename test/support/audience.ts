import { Audience, type AudienceDeps } from '../../protocol/sites/audience.ts';

/** Returns the audience of a PoP. By default, it knows no site by its id, and all PoPs have its name. */
export const audienceOf = (name: string, deps: Partial<AudienceDeps> = {}): Audience =>
  new Audience(name, {
    sites: { ofId: () => undefined },
    peers: { connected: () => [] },
    nameOf: () => name,
    isAvoided: () => false,
    ...deps,
  });
