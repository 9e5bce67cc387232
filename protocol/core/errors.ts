const REJECTED =
  'No action needed; the message was rejected. If one peer keeps sending such messages, revoke it with `presage keys revoke`.';

/**
 * All expected errors: what happened and what to do about it. Metrics, logs and RPC errors (`data.code`) carry the
 * code. `docs/reference/errors.md` is generated from this table.
 */
export const ERRORS = {
  // Messages between PoPs
  WIRE_TOO_LARGE: ['A message is larger than its limit.', REJECTED],
  WIRE_TOO_DEEP: ['A message nests deeper than its limit.', REJECTED],
  WIRE_TOO_MANY: ['A message has more elements than its limit.', REJECTED],
  WIRE_TRUNCATED: ['A message ends too early.', REJECTED],
  WIRE_EXTENSION: ['A message uses a MessagePack extension, which Presage never does.', REJECTED],
  WIRE_TRAILING: ['Bytes follow the end of a message.', REJECTED],
  WIRE_SCHEMA: [
    'A message does not have the expected structure.',
    'Run the same version of Presage on all PoPs. `presage status` shows the version.',
  ],
  WIRE_SIGNATURE: ['The signature of a message is not valid.', REJECTED],
  WIRE_STALE: [
    'A message belongs to an epoch that has passed.',
    'Synchronize the clocks of all PoPs with NTP.',
  ],
  WIRE_FUTURE: [
    'A message belongs to an epoch too far in the future.',
    'Synchronize the clocks of all PoPs with NTP.',
  ],
  WIRE_ORIGIN: ['A message names another PoP as its author than the one that signed it.', REJECTED],
  // Membership
  ADMIT_CERTIFICATE: [
    'A certificate is malformed or was not signed by the operator of this cluster.',
    'Issue a new certificate with `presage keys pop`, using the operator directory of this cluster.',
  ],
  ADMIT_EXPIRED: [
    'A certificate has expired.',
    'Renew the certificates with `presage keys renew --all`. If the machine is gone, run `presage keys retire NAME`.',
  ],
  POP_CLONED: [
    'Several machines run with the key of one PoP, so its acknowledgment proves nothing.',
    'Stop Presage on all but one, and give each its own key. If one is unreachable, run `presage keys replace NAME`.',
  ],
  ADMIT_IDENTITY: [
    'A certificate belongs to another key than that of the PoP.',
    'Install a key and certificate that were issued together by `presage keys pop`. Each PoP needs its own pair.',
  ],
  ADMIT_RETIRED: [
    'The operator has retired this identity.',
    'Delete the key of the PoP, and create a new one with `presage join` or `presage keys pop`. A retired key cannot rejoin.',
  ],
  ADMIT_REVOKED: [
    'The operator has revoked this identity.',
    'Delete the key of the PoP, and create a new one with `presage join` or `presage keys pop`. A revoked identity cannot rejoin.',
  ],
  ADMIT_TIMEOUT: [
    'A peer did not complete admission in time.',
    'If the address belongs to one of your PoPs, check that Presage runs there. Otherwise, ignore this error.',
  ],
  ADMIT_CROWDED: [
    'Too many connections are waiting for admission.',
    'Use a firewall to let only your PoPs reach the `p2p.listen` port.',
  ],
  JOIN_TOKEN: [
    'A token is damaged, expired, cancelled or used, or belongs to another cluster.',
    'Create a new token with `presage invite` or `presage keys invite`. Each machine needs its own.',
  ],
  JOIN_REQUEST: [
    'A request to join, or its response, is malformed or forged.',
    'Check the options of `presage join`, and that the bootstrap addresses belong to your PoPs.',
  ],
  JOIN_CONFLICT: [
    'Several machines request the same name, or use the same token.',
    'Approve the peer id that `presage join` printed on your machine, instead of the name. If you do not know another machine, its token was stolen.',
  ],
  JOIN_MISSING: [
    'The other side of a join did not respond.',
    'Run `presage keys approve` while `presage join` waits. Both must reach the same bootstrap PoP; start it if it has already joined.',
  ],
  CLUSTER_UNREACHABLE: [
    "The operator's machine cannot reach a PoP.",
    'Name a running PoP with `--via HOST:PORT`, and open its port for peers (7400) to this machine. PoPs also close the connections of a revoked key, and of a machine whose clock is wrong by an hour.',
  ],
  OPERATOR_REFUSED: [
    'A PoP does not accept the key of a command.',
    "Use the operator's directory of this cluster, or a charter key that has neither expired nor been revoked.",
  ],
  CHANGE_REVERTS: [
    'A charter key would undo what another signer has changed since its last `apply`.',
    'Add that change to your file, or undo it on purpose with --force. Nothing was changed.',
  ],
  CHANGE_BUSY: [
    'Another change of the charter or the sites came in between.',
    'Run `presage apply` again when the other change has ended. Nothing was changed.',
  ],
  CHARTER_INVALID: [
    'A charter is malformed, inconsistent or was not signed by the operator of this cluster.',
    'Correct the TOML file of the charter, and run `presage apply` or `presage keys charter` again.',
  ],
  CHARTER_TOO_NEW: [
    'A charter uses a feature that the version of a PoP cannot read.',
    'Upgrade every such PoP, or remove the key from the TOML file and sign the charter again with a higher version.',
  ],
  MEMBERS_INVALID: [
    'The list of members is malformed or was not signed by the operator of this cluster.',
    'Copy `members.pem` from the operator directory of this cluster, or delete the file.',
  ],
  FOUNDERS_INVALID: [
    'The list of founders is malformed or was not signed by the operator of this cluster.',
    'Copy `founders.pem` from the operator directory of this cluster.',
  ],
  PEER_UNKNOWN: [
    'The peer is not connected or not admitted.',
    'Wait for the connection. `presage peers` shows the state of each PoP.',
  ],
  PEER_TIMEOUT: [
    'A peer did not respond in time.',
    'Check the load of the peer with `presage status` on its machine, and the round trip to it with `presage peers`.',
  ],
  FRONT_UNREACHABLE: [
    'The cache in front of a PoP could not be cleared, and may serve purged content until its leases expire.',
    'Run `presage front check` on that PoP.',
  ],
  PURGE_LIMITED: [
    'A PoP has exceeded its purge budget.',
    'The purge reaches the other PoPs when the budget allows. To purge many URLs, use one prefix or surrogate key.',
  ],
  PEER_BUSY: [
    'A peer refused a request because its queue is full.',
    'No action needed; Presage tries another PoP.',
  ],
  PEER_INCOMPATIBLE: [
    'A peer has no version of a protocol in common with this one.',
    '`presage peers` shows the version of each PoP. Upgrade the older one.',
  ],
  PEER_REFUSED: [
    'A peer refused a request.',
    'The message contains the error code that the peer returned. Look it up in `docs/reference/errors.md`.',
  ],
  // Transfers between PoPs
  TRANSFER_UNREACHABLE: [
    'The transfer port of a peer cannot be reached.',
    'Open the `p2p.transfer` port of the peer to the other PoPs, or correct its `p2p.announce`.',
  ],
  TRANSFER_IDENTITY: [
    'The TLS certificate at a transfer port is not the one that the peer announced.',
    'No action needed if the peer has just restarted. Otherwise, check that its `p2p.announce` and `p2p.transfer` lead to no other machine.',
  ],
  TRANSFER_TOKEN: [
    'The token of a transfer is missing, forged or expired, or belongs to another PoP.',
    'No action needed; the peer requests a new token.',
  ],
  TRANSFER_RANGE: [
    'A peer requested a range outside of the content.',
    'No action needed; the request was refused. If one peer keeps sending such requests, run the same version of Presage on all PoPs.',
  ],
  // Stored content
  CONTENT_MISSING: [
    'The content is not stored here.',
    'No action needed; another PoP or the origin provides the content.',
  ],
  CONTENT_MISMATCH: [
    'Content does not match its hash.',
    'No action needed; the data is discarded and fetched again. If this recurs, check the disk.',
  ],
  CONTENT_TOO_LARGE: [
    'A response is too large to be stored.',
    'Raise `storage.maxObject` to store larger responses.',
  ],
  CONTENT_FENCED: [
    'The content was requested before a purge that covers it, or before a change of its rules.',
    'No action needed; the content is fetched again.',
  ],
  CONTENT_PROVENANCE: [
    'A peer offered a response without a valid signature of a member, with an unknown purge or version, or under other rules.',
    'No action needed shortly after a purge, a revocation or a new charter; the response comes from elsewhere. If this persists, find the peer with `log.level = "debug"`.',
  ],
  CONTENT_FORBIDDEN: [
    'The site does not allow this PoP to store its content.',
    'To store the site on this PoP, add the PoP to `allow` of the site in the charter, and run `presage apply`.',
  ],
  CONTENT_UNCACHEABLE: [
    'The PoP that requested a resource from the origin could not share the response.',
    'No action needed; each client gets its own response. `presage explain URL` on that PoP shows the reason.',
  ],
  STORE_FULL: [
    'The disk or the storage budget is full.',
    'Free disk space, or raise `storage.budget` if the disk has room.',
  ],
  STORE_CORRUPT: [
    'A record on disk is damaged and was quarantined.',
    'A running PoP needs no action, and fetches lost responses again. If a start fails, move the file or folder that the message names away. If this recurs, check the disk.',
  ],
  STORE_LOCKED: [
    'Another process uses the data directory.',
    'Stop the other daemon, or choose another directory with `--data-dir`.',
  ],
  STORE_FORMAT: [
    'This version cannot read the format of the data directory, and has left its data unchanged.',
    'Start the version that wrote the directory, or a later one. To go back to this version, give it a backup or another directory with `--data-dir`.',
  ],
  STORE_IO: [
    'The disk refused an operation.',
    'Check that the path in the message exists and is writable, and that the disk reports no errors.',
  ],
  // Origins
  ORIGIN_UNREACHABLE: [
    'The origin cannot be reached.',
    'Check the `origin` URL in the configuration or the charter, and request it from this machine with `curl -v`.',
  ],
  ORIGIN_TIMEOUT: [
    'The origin did not respond in time.',
    'Check the load of the origin, or raise `http.originTimeout`, `http.passTimeout` or `http.originConnectTimeout`.',
  ],
  ORIGIN_TLS: [
    'The certificate of the origin is not trusted, or its TLS handshake failed.',
    'Give the origin a valid certificate for the host in its URL. For another name or your own authority, set `originTls`.',
  ],
  ORIGIN_SECRET: [
    'This PoP has no credentials that the origin accepts.',
    'Write the secret of `originAuth` to its file in `secrets.directory`, and send SIGHUP. `presage status` names the file.',
  ],
  ORIGIN_REGION: [
    'The bucket is in another region than the site names.',
    'Correct the region in `origin` and `originAuth.region`.',
  ],
  ORIGIN_REDIRECT: [
    'The origin refers to a private address, or redirects more than five times.',
    'To allow a private address, put the full name of its host in `follow`. Otherwise request the URL from the origin with `curl -vL`.',
  ],
  ORIGIN_CORRUPT: [
    'The origin sent content that lacks the hash in its URL, so it was not stored.',
    'Download the URL from the origin, compare its hash, and repair the file there.',
  ],
  ORIGIN_BUSY: [
    'Too many requests wait for a connection to the origin.',
    'Check the load of the origin. If it can take more, raise `http.originConnections`.',
  ],
  ORIGIN_CHANGED: [
    'The origin no longer sends the version of a large file with which a response began.',
    'Repeat the request. If the file has not changed, give it the same ETag on all servers of the origin.',
  ],
  ORIGIN_PROTOCOL: [
    'The response of the origin is not valid HTTP.',
    'Request the URL from the origin with `curl -v`, and correct the response.',
  ],
  // Clients
  HTTP_MALFORMED: [
    'A request is malformed or ambiguous.',
    'Correct the client. The response names the problem.',
  ],
  HTTP_UNKNOWN_SITE: [
    'No site has this host name.',
    'Add the host name to a site in the charter, and run `presage apply`. A standalone PoP has its sites in its configuration file.',
  ],
  HTTP_TOO_LARGE: [
    'A request is larger than its limit.',
    'Correct the client. The response names the limit.',
  ],
  HTTP_BODY_LIMIT: [
    'The body of a request is too large, or arrives too slowly.',
    'For larger bodies, raise `http.maxBody`.',
  ],
  HTTP_LIMITED: [
    'A client network has exceeded its quota.',
    'If the address is your own proxy, add it to `http.trusted`. Otherwise, `presage status` shows which limit under `http.client` to raise.',
  ],
  HTTP_OVERLOADED: [
    'The request has waited too long for the processor or for memory, or the PoP has run out of open files.',
    'Raise `memory.total`, or lower `storage.memory` or `memory.history`. For more streams, raise the limit of open files. For more misses, add PoPs. `presage status` names the limit.',
  ],
  HTTP_INSECURE: [
    'A request without TLS was redirected, because its site has `httpsRedirect`.',
    'If clients are redirected in a loop, add your proxy to `http.trusted`, and let it send `X-Forwarded-Proto`.',
  ],
  HTTP_FORBIDDEN: [
    'The client has no valid access to a private site.',
    'Check the expiry and path of the signed URL or token. `presage sign` creates a new one.',
  ],
  DNS_MALFORMED: ['A DNS query is malformed.', 'No action needed; the query was refused.'],
  // Automatic certificates
  ACME_UNREACHABLE: [
    'The certificate authority does not respond, fails, or does not speak ACME.',
    'Check `acme.directory`, and that the PoP can reach it. For a private authority, set NODE_EXTRA_CA_CERTS.',
  ],
  ACME_REFUSED: [
    'The certificate authority refused a request.',
    'Correct what the authority names, such as a host name or a CAA record. Then run `presage certificate renew SITE`.',
  ],
  ACME_RATE_LIMITED: [
    'A rate limit of the certificate authority is reached.',
    'Wait; Presage tries again when the authority allows it. Check whether other clients order the same names.',
  ],
  ACME_HTTP_CHALLENGE: [
    'The certificate authority did not get the response to its HTTP-01 challenge.',
    'Point the name only to PoPs, and open port 80 on all of them. Then run `presage certificate renew SITE`.',
  ],
  ACME_DNS_CHALLENGE: [
    'The certificate authority did not find the record for its DNS-01 challenge.',
    'Check the delegation and the CNAME record with `presage doctor`. Then run `presage certificate renew SITE`.',
  ],
  ACME_EXTERNAL_ACCOUNT: [
    'The certificate authority opens accounts only for its customers (external account binding).',
    'Get a key id and an HMAC key from it. Write them as `KEY_ID:HMAC_KEY` to a file in `secrets.directory`, and name that in `acme.externalAccount`.',
  ],
  ACME_UNFETCHED: [
    'Another PoP has completed an order, but has not received the certificate yet.',
    'Wait; that PoP keeps the key and tries again. `presage certificate renew SITE` there tries now.',
  ],
  ACME_CERTIFICATE: [
    'A TLS certificate from the certificate authority or from a peer is unusable.',
    'Synchronize the clock with NTP. If one peer keeps sending such certificates, revoke it with `presage keys revoke`.',
  ],
  // RPC and command line
  RPC_UNAUTHORISED: [
    'The bearer token is missing or wrong.',
    'Send the content of `rpc.token` in the data directory as a bearer token.',
  ],
  RPC_READ_ONLY: ['The token only reads.', 'Use the token in `rpc.token`, or run the command on the PoP.'],
  RPC_HOST: [
    'The `Host` or `Origin` header does not name this machine.',
    'Use `localhost`, `127.0.0.1` or `[::1]` as the host name, with the port of `rpc.listen`.',
  ],
  RPC_PARAMS: [
    'The parameters of a call are wrong.',
    'Correct the parameter in the message. `--help` and `rpc.discover` describe all parameters.',
  ],
  RPC_METHOD: ['The method does not exist.', 'Check the spelling. `rpc.discover` lists all methods.'],
  PRELOAD_TOKEN: [
    'The token of a remote preload is missing, wrong, revoked or expired.',
    'An operator creates one with `presage token create NAME --preload`. Send it as a bearer token, or put it into PRESAGE_TOKEN.',
  ],
  PRELOAD_SCOPE: [
    'A token may not do this.',
    'A token for preloads works only in its own site, and cancels only its own preloads.',
  ],
  PRELOAD_LIMIT: [
    'A preload would exceed a limit of its token.',
    'Cancel a preload with `presage preload cancel`, or ask an operator for a token with higher limits.',
  ],
  PURGE_TOKEN: [
    'The token of a remote purge is missing, wrong, revoked or expired.',
    'Create one with `presage token create`, and send it as a bearer token or in `Fastly-Key`. If the plugin cannot, add its address to `purge.networks`.',
  ],
  PURGE_SCOPE: [
    'A purge is for another site than its token or `--site`.',
    'Check the host name or the service id, or use a token of that site.',
  ],
  PURGE_RATE: [
    'A token or address has sent too many purges.',
    'Try again later. One surrogate key or prefix can replace many URLs.',
  ],
  RPC_TOO_LARGE: ['A call is larger than its limit.', 'Split the call into several smaller ones.'],
  RPC_UNREACHABLE: [
    'No daemon responds.',
    "Start the daemon with `presage start`, or name its data directory with `--data-dir` or its configuration file with `--config`. To ask another PoP of a cluster, name the operator's directory with `--dir`.",
  ],
  CONFIG_INVALID: [
    'A configuration value is wrong.',
    'Correct the value that the message names. `presage start --help` describes all configuration keys.',
  ],
  CONFIG_UNKNOWN: [
    'A configuration key does not exist.',
    'Check the spelling. `presage start --help` lists all keys.',
  ],
  RELEASE_UNKNOWN: [
    'This PoP knows no preload with this id.',
    '`presage preload list` shows the ids. Only the PoPs that its site allows know a preload.',
  ],
  RESOURCE_UNKNOWN: [
    'Presage does not know this resource.',
    'Check the spelling, and use the full URL. A PoP knows only resources that were requested or announced.',
  ],
  INPUT_MALFORMED: [
    'A line of input could not be read.',
    'Correct the line in the message. docs/reference/logs.md lists the formats and the names of their fields.',
  ],
  INPUT_UNUSED: [
    'No request in a log counts as demand.',
    'Give a log of clients with successful GET requests. If its lines name no site of the charter, name one with `--host`.',
  ],
  INPUT_UNREADABLE: [
    'A file that a command needs is missing or cannot be read.',
    'Check the path in the message, and the permissions of the file.',
  ],
  SIGNAL_SIGNATURE: [
    'A call of the webhook has no valid signature or a wrong time.',
    'Sign time and body with `signals.webhook.secret`, and synchronize the clock of the caller.',
  ],
  SIGNAL_SOURCE: [
    'A source of signals does not respond as expected.',
    'Check the address of the source in the `signals` section of the configuration. Presage keeps trying.',
  ],
  // Inside the daemon
  ASK_TIMEOUT: [
    'A part of the daemon did not respond in time.',
    'Try again. If this recurs, the PoP is overloaded; check its CPU load and `presage status`.',
  ],
  MAILBOX_FULL: [
    'A part of the daemon refused a command because its queue is full.',
    'Try again. If this recurs, the PoP is overloaded; check its CPU load and `presage status`.',
  ],
  ACTOR_STOPPED: [
    'A part of the daemon has stopped.',
    'No action needed if the daemon is shutting down. Otherwise, restart it.',
  ],
  ACTOR_FAILED: [
    'A part of the daemon failed and was restarted.',
    'No action needed. If this recurs, file a bug report with the log.',
  ],
  WORKER_FAILED: [
    'A worker thread failed and was restarted.',
    'No action needed. If this recurs, file a bug report with the log.',
  ],
  CLOCK_SKEW: [
    'The clock jumped, or differs from those of the peers.',
    'Synchronize the clocks of all PoPs with NTP.',
  ],
  CANCELLED: ['The operation was cancelled.', 'No action needed.'],
  INTERNAL: [
    'Presage has a defect.',
    'File a bug report with the log and the output of `presage --version`.',
  ],
} as const satisfies Record<string, readonly [meaning: string, remedy: string]>;

export type ErrorCode = keyof typeof ERRORS;

/** An expected error: a code from `ERRORS`, a specific message and structured data for the log. */
export class PresageError extends Error {
  override readonly name = 'PresageError';
  readonly code: ErrorCode;
  readonly data: Readonly<Record<string, unknown>>;

  constructor(code: ErrorCode, message?: string, data: Record<string, unknown> = {}, cause?: unknown) {
    super(message ?? ERRORS[code][0], cause === undefined ? undefined : { cause });
    this.code = code;
    this.data = data;
  }

  /** Instruction for the operator: `data.remedy` if the usual one does not fit this case. */
  get remedy(): string {
    return typeof this.data.remedy === 'string' ? this.data.remedy : ERRORS[this.code][1];
  }
}

/** Returns the code of a `PresageError`, or `fallback` for any other thrown value. */
export function codeOf(error: unknown, fallback: ErrorCode = 'INTERNAL'): ErrorCode {
  return error instanceof PresageError ? error.code : fallback;
}

/** Returns a `PresageError` unchanged, and wraps any other thrown value in one with the code `fallback`. */
export function coded(error: unknown, fallback: ErrorCode = 'INTERNAL'): PresageError {
  if (error instanceof PresageError) return error;
  return new PresageError(fallback, error instanceof Error ? error.message : String(error), {}, error);
}

export const isErrorCode = (code: string): code is ErrorCode => Object.hasOwn(ERRORS, code);
