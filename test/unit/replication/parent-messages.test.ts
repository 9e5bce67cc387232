import { expect, it } from 'vitest';
import { PARENT_NOTICE } from '../../../protocol/replication/parent-messages.ts';

it('A parent can pass on any status, so that its child need not repeat the request', () => {
  const head = {
    kind: 'head',
    status: 999,
    headers: [],
    length: 0,
    framed: true,
    sharedForMs: undefined,
    fence: undefined,
  } as const;
  expect(PARENT_NOTICE.decode(PARENT_NOTICE.encode(head))).toEqual(head);
});
