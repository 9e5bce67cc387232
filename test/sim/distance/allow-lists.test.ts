import { afterEach, expect, it } from 'vitest';
import { addressIn } from '../cluster/operator.ts';
import { DistantCluster, FAR, NEAR, NEIGHBOR } from './world.ts';

const FILE = `/large/file~${10 << 20}`;
const PAGE = 'https://intranet.example/downloads?page=2';

let cluster: DistantCluster;
afterEach(() => cluster.stop());

it('fetches the slices for the client of another PoP with its address and headers', async () => {
  cluster = await DistantCluster.start({ shield: 'home' });
  const insiders = [NEAR, FAR].map((pop) => addressIn(pop, 1));
  const seen: string[] = [];
  cluster.origin.admits = (headers, pop) => {
    seen.push(`${pop} ${headers.get('x-forwarded-for')} ${headers.get('referer')}`);
    return insiders.includes(headers.get('x-forwarded-for') ?? '');
  };
  cluster.headers = ['range', 'bytes=0-99999'];
  await cluster.get(FILE, NEAR);
  seen.length = 0;
  cluster.headers = ['referer', PAGE];
  expect(await cluster.get(FILE, FAR)).toMatchObject([{ isWhole: true }]);
  expect(new Set(seen)).toEqual(new Set([`${NEAR} ${insiders[FAR]} ${PAGE}`]));
});

it('keeps downloads whole while the origin hides the file from copies', async () => {
  cluster = await DistantCluster.start({}, 'on', { audit: 1 });
  cluster.origin.admits = (headers) => !headers.has('sec-purpose');
  expect(await cluster.get(FILE, FAR, NEAR)).toMatchObject([{ isWhole: true }, { isWhole: true }]);
  expect(await cluster.get(FILE, NEIGHBOR)).toMatchObject([{ isWhole: true }]);
});
