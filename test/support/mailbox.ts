import type { MailboxPolicy } from '../../actors/kernel/actor.ts';

/** A mailbox that no test fills. */
export const MAILBOX: MailboxPolicy = { capacity: 4_096, overflow: 'refuse' };
