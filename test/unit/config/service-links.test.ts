import { expect, it } from 'vitest';
import { withoutServiceLinks } from '../../../node/config/service-links.ts';

it('leaves out only the variables that Kubernetes sets for a Service', () => {
  const links = {
    PRESAGE_PORT: 'tcp://10.0.0.1:80',
    PRESAGE_PORT_80_TCP_ADDR: '10.0.0.1',
    PRESAGE_SERVICE_HOST: '10.0.0.1',
    PRESAGE_DNS_PORT: 'udp://10.0.0.2:53',
    PRESAGE_DNS_SERVICE_PORT_DNS_UDP: '53',
  };
  const own = { PRESAGE_DNS_LISTEN: 'off', PRESAGE_ORIGN: 'a.test', PRESAGE_HTTP_PORT: '8080' };
  expect(withoutServiceLinks({ ...links, ...own })).toEqual(own);
});
