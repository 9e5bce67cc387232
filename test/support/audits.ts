/** Whether a request at an origin is an audit. PoPs draw these by chance, so a test that counts requests leaves them out. */
export const isAudit = ({ headers }: { readonly headers: Readonly<Record<string, unknown>> }): boolean =>
  headers['presage-purpose'] === 'audit';
