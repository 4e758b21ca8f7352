/** Which settings there are: names, forms, defaults, meanings. A new one is a row here and nothing else. */
import { placeOf } from './file.ts'
import {
  address,
  addresses,
  bindAddress,
  duration,
  type Form,
  founder,
  host,
  hostNames,
  integer,
  oneOf,
  powerOfTwo,
  secondsOrDuration,
  size,
  text,
} from './forms.ts'

export interface Setting<T> {
  /** In a configuration file. The flag is this with dashes, the first variable this in capitals. */
  readonly key: string
  readonly form: Form<T>
  /** Where nothing is given; `required` settings have none that counts. */
  readonly fallback: T
  readonly fallbackText?: string
  readonly isRequired?: boolean
  /** More variables that name the same thing. */
  readonly variables?: readonly string[]
  /** More keys, and flags, that name the same thing: what the systems call it that Roundhouse replaces. */
  readonly aliases?: readonly string[]
  /**
   * Its default is as safe as any other value, so a `.env` that is another program's does not stop the start with it. Never for
   * what decides who is let in, where data lies, how many copies there are or what the cluster is.
   */
  readonly isSafeByDefault?: boolean
  readonly meaning: string
}

const setting = <T>(
  key: string,
  form: Form<T>,
  fallback: T,
  meaning: string,
  more: Partial<Setting<T>> = {},
) => ({ key, form, fallback, meaning, ...more }) as Setting<T>

const path = (key: string, meaning: string, more: Partial<Setting<string>> = {}) =>
  setting(key, text('a path', /^[^\0]+$/), '', meaning, more)

/** A port beside the main one; 0: none. */
const extraPort = (key: string, meaning: string, more: Partial<Setting<number>> = {}) =>
  setting(key, integer(0, 65_535), 0, meaning, more)

export const table = {
  nodeId: setting(
    'node_id',
    text('1 to 64 letters, digits, dots, dashes or underscores', /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/),
    '',
    'Name of this node. It never changes.',
    { isRequired: true, aliases: ['node_name'] },
  ),
  host: setting('host', host, '0.0.0.0', 'Address to listen on.'),
  port: setting('port', integer(1, 65_535), 8080, 'Port for clients and peers.', { aliases: ['rpc_port'] }),
  bindAddr: setting(
    'bind_addr',
    bindAddress,
    '',
    'Host and port in one. If port is set to another one, the node listens on both.',
    { fallbackText: 'host and port' },
  ),
  advertiseAddr: setting('advertise_addr', address, '', 'Address that peers dial.', {
    fallbackText: 'host, or this machine’s first address, with port',
  }),
  advertiseClientAddr: setting(
    'advertise_client_addr',
    address,
    '',
    'Address that clients outside the cluster’s network dial.',
    { fallbackText: 'advertise_addr' },
  ),
  dataDir: path('data_dir', 'Directory for all data of this node.', { fallbackText: './data/NODE_ID' }),
  bootstrap: setting(
    'bootstrap',
    founder,
    false as boolean | string,
    'Make a new cluster if the data directory is empty and no seed knows one. Otherwise it does nothing. With the id of a node, only that node does it.',
  ),
  seed: setting<readonly string[]>(
    'seed',
    addresses,
    [],
    'Nodes through which to join the cluster. (SEED_NODE_ID is accepted and not needed.)',
    {
      aliases: ['start_join_addrs'],
      variables: ['SEED_NODE_ADDR', 'SEED_NODE', 'SEED_NODES'],
    },
  ),
  clusterDns: setting(
    'cluster_dns',
    address,
    '',
    'A DNS name with the addresses of many nodes, as another way to find the cluster. It is looked up again and again.',
  ),
  afterLeave: setting(
    'after_leave',
    oneOf('exit', 'stay'),
    'exit',
    'What the process does when its node has left the cluster. exit: it ends with 0. stay: it stays up, not ready, and joins as a new node when it is started again; its old files are then in `DIR.left`, beside the data directory.',
  ),
  httpPort: extraPort(
    'http_port',
    'One more port, for HTTP alone. The other ports answer HTTP as well. 0: none.',
  ),
  redisPort: extraPort(
    'redis_port',
    'One more port, for Redis clients alone. The other ports answer them as well. 0: none.',
  ),
  redisClusterPort: extraPort(
    'redis_cluster_port',
    'A port for clients of Redis Cluster, which are sent to the node of each key. 0: none.',
  ),
  loggerheadReadPort: extraPort(
    'loggerhead_read_port',
    'Port for programs that read from Loggerhead, which has it at 19998. 0: none.',
    { aliases: ['read_port'], variables: ['READ_PORT'], isSafeByDefault: true },
  ),
  loggerheadWritePort: extraPort(
    'loggerhead_write_port',
    'Port for programs that write to Loggerhead, which has it at 19999. 0: none.',
    { aliases: ['write_port'], variables: ['WRITE_PORT'], isSafeByDefault: true },
  ),
  loggerheadSubPort: extraPort(
    'loggerhead_sub_port',
    'One more port for reading and subscribing, as Loggerhead programs may expect it. 0: none.',
    { aliases: ['sub_port'], variables: ['SUB_PORT'], isSafeByDefault: true },
  ),
  loggerheadConnectionsMax: setting(
    'loggerhead_max_connections',
    integer(1, 10_000),
    1_000,
    'Connections that Loggerhead’s ports accept at one time: those for reading together, and the one for writing.',
    { aliases: ['max_connections'], variables: ['MAX_CONNECTIONS'], isSafeByDefault: true },
  ),
  loggerheadEofWaitMs: setting(
    'loggerhead_max_eof_wait',
    secondsOrDuration('1s', '1h'),
    30_000,
    'How long a client of these ports that has ended its input may leave its answers unread.',
    { aliases: ['max_eof_wait'], variables: ['MAX_EOF_WAIT'], isSafeByDefault: true },
  ),
  httpAllowedHost: setting(
    'http_allowed_host',
    hostNames,
    [] as readonly string[],
    'Names by which browsers may call this node, beside those that the cluster advertises.',
  ),
  zone: setting(
    'zone',
    text('at most 64 letters, digits, dots, dashes or underscores', /^[A-Za-z0-9._-]{0,64}$/),
    '',
    'Nodes of one zone may fail together, such as those of one machine. Replicas of a shard go to different zones if there are enough.',
  ),
  shardCount: setting(
    'shard_count',
    powerOfTwo(1, 4096),
    64,
    'Number of shards. Fixed when the cluster is made.',
  ),
  replicationFactor: setting(
    'replication_factor',
    integer(1, 7),
    3,
    'Replicas of each shard. The largest odd number of them that there are nodes for are voters. Fixed when the cluster is made.',
  ),
  vNodeCount: setting(
    'v_node_count',
    integer(1, 4096),
    128,
    'Tokens of a node on the hash ring. Fixed when the cluster is made.',
  ),
  heartbeatIntervalMs: setting(
    'heartbeat_interval',
    duration('50ms', '1m'),
    1_000,
    'Time between two rounds of gossip.',
    { isSafeByDefault: true },
  ),
  gossipPeerCount: setting(
    'gossip_peer_count',
    integer(1, 16),
    2,
    'Peers that are asked in each round of gossip.',
    { isSafeByDefault: true },
  ),
  messageTimeoutMs: setting(
    'message_timeout',
    duration('100ms', '5m'),
    5_000,
    'How long a command may take before it fails.',
    { isSafeByDefault: true },
  ),
  cleanupIntervalMs: setting(
    'cleanup_interval',
    duration('100ms', '1h'),
    10_000,
    'Time between two sweeps that delete expired keys.',
    { isSafeByDefault: true },
  ),
  raftTickMs: setting(
    'raft_tick',
    duration('5ms', '5s'),
    50,
    'Length of a tick, the unit of Raft’s timeouts.',
  ),
  raftHeartbeatTicks: setting(
    'raft_heartbeat_interval',
    integer(1, 100),
    5,
    'Ticks between a leader’s heartbeats.',
  ),
  raftElectionTicks: setting(
    'raft_election_timeout',
    integer(3, 1_000),
    20,
    'Ticks without a leader before a follower stands for election. Each draws a number from this to almost twice as many.',
  ),
  journalBudgetBytes: setting(
    'journal_budget',
    size('64MiB', '1024GiB'),
    512 * 2 ** 20,
    'Size of the journal that is kept for followers that are behind. Beyond it they get a snapshot. Unapplied entries are always kept.',
  ),
  diskReserveBytes: setting(
    'disk_reserve',
    size('0B', '64GiB'),
    64 * 2 ** 20,
    'Disk space that is reserved for votes and compaction. With less than this free beside it, the disk counts as nearly full, and writes are refused while a quorum of their shard is. 0: none.',
  ),
  scrubIntervalMs: setting(
    'scrub_interval',
    duration('1m', '8760h', 'never'),
    24 * 3_600_000,
    'Time between two scrubs, which read everything on disk to find corruption early. After an unclean stop one begins at once.',
  ),
  scrubBytesPerSecond: setting(
    'scrub_rate',
    size('64KiB', '64GiB'),
    16 * 2 ** 20,
    'Bytes a second that a scrub reads on average. After an unclean stop it has no limit.',
    { isSafeByDefault: true },
  ),
  rebalanceMovesMax: setting(
    'rebalance_moves',
    integer(1, 256),
    24,
    'Shards whose replicas move at the same time.',
    { isSafeByDefault: true },
  ),
  nodeDownAfterMs: setting(
    'node_down_after',
    duration('1m', '168h', 'never'),
    15 * 60_000,
    'The replicas of a node that is dead for longer are rebuilt on other nodes, if there are enough.',
  ),
  featureLevelMax: setting(
    'feature_level_max',
    integer(3, 255),
    255,
    'Holds the cluster at this feature level, so that an upgrade can be rolled back. Remove it from all nodes to finalize the upgrade.',
    { fallbackText: 'no limit' },
  ),
  verifyIntervalMs: setting(
    'verify_interval',
    duration('1m', '720h', 'never'),
    24 * 3_600_000,
    'Time between two comparisons of all replicas of a shard.',
  ),
  rebalanceBytesPerSecond: setting(
    'rebalance_bandwidth',
    size('64KiB', '64GiB'),
    64 * 2 ** 20,
    'Bytes a second at which this node receives replicas that move to it.',
    { isSafeByDefault: true },
  ),
  tlsCertPath: path(
    'tls_cert_path',
    'Certificate of this node in PEM, with any intermediate certificates. Together with the key, it turns on TLS for everything.',
  ),
  tlsKeyPath: path('tls_key_path', 'The certificate’s private key in PEM.'),
  tlsCaPath: path(
    'tls_ca_path',
    'One or more CAs in PEM. Callers must present a certificate that they signed. Without it, callers are not authenticated.',
  ),
  serverTlsCertFile: path('server_tls_cert_file', 'Certificate that the port presents.', {
    fallbackText: 'tls_cert_path',
  }),
  serverTlsKeyFile: path('server_tls_key_file', 'Private key of that certificate.', {
    fallbackText: 'tls_key_path',
  }),
  serverTlsCaFile: path('server_tls_ca_file', 'CA that signs the certificates of callers.', {
    fallbackText: 'tls_ca_path',
  }),
  peerTlsCertFile: path('peer_tls_cert_file', 'Certificate that this node presents to its peers.', {
    fallbackText: 'tls_cert_path',
  }),
  peerTlsKeyFile: path('peer_tls_key_file', 'Private key of that certificate.', {
    fallbackText: 'tls_key_path',
  }),
  peerTlsCaFile: path('peer_tls_ca_file', 'CA that signs the certificates of peers.', {
    fallbackText: 'tls_ca_path',
  }),
  usersFile: path(
    'users_file',
    'Users with their passwords, as `roundhouse user add` writes them. Callers without a name are refused then.',
  ),
  aclPolicyFile: path(
    'acl_policy_file',
    'Who may do what, as a policy of Casbin: a line `p, USER, OBJECT, ACTION` for each right.',
  ),
  aclModelFile: path(
    'acl_model_file',
    'A Casbin model of your own for that policy. Ours has roles, and `*` in objects.',
    { fallbackText: 'ours' },
  ),
  peerSecretFile: path(
    'peer_secret_file',
    'A secret by which nodes know each other, the same for all of them. Users and rules need it where nodes have no certificates.',
  ),
  auditStream: setting(
    'audit_stream',
    text('a stream', /^\P{Cc}{1,250}$/u),
    '',
    'A stream that nodes write to: who logged in, what was refused, what administrators did, how the rules changed.',
    { fallbackText: 'none' },
  ),
  backupDir: path(
    'backup_dir',
    'Backups are made here, by whichever node leads the cluster then: it should be storage that all nodes see. A relative path is one below the working directory.',
    { fallbackText: 'none are made' },
  ),
  backupIntervalMs: setting(
    'backup_interval',
    duration('1m', '720h'),
    24 * 3_600_000,
    'Time from the beginning of one backup to the next.',
  ),
  backupKeep: setting(
    'backup_keep',
    integer(1, 1_000),
    7,
    'So many complete backups stay; older ones are deleted after a new one is complete.',
  ),
  configFile: path(
    'config_file',
    'A file with settings: .yaml, .toml, .json or .env. Its keys are the names of the flags, with _ or -.',
  ),
  logLevel: setting(
    'log_level',
    oneOf('debug', 'info', 'warn', 'error', 'silent'),
    'info',
    'Lowest level that is logged.',
    { isSafeByDefault: true },
  ),
} as const

type Table = typeof table
export type SettingName = keyof Table
type ValueOf<S> = S extends Setting<infer T> ? T : never

/** Settings by their names in the code: durations are milliseconds (…Ms), sizes bytes (…Bytes), Raft's times ticks. */
export type Settings = { readonly [Name in SettingName]: ValueOf<Table[Name]> } & {
  /** Another port to listen on, which `bind_addr` names; null: there is none. */
  readonly secondPort: number | null
  /** What was given by a person, and where: only these may differ from the cluster's and be refused for it. */
  readonly given: ReadonlyMap<SettingName, Origin>
}

/** Where a value came from; `name` is as it is written there. */
export type Origin =
  | { readonly kind: 'flag' | 'variable'; readonly name: string }
  | { readonly kind: 'file'; readonly path: string; readonly line: number | null; readonly name: string }

/** `flag --port`, `variable PORT`, `conf.yaml:3 port`. */
export function originText(origin: Origin): string {
  return origin.kind === 'file'
    ? `${placeOf(origin.path, origin.line)} ${origin.name}`
    : `${origin.kind} ${origin.name}`
}

export const entries = Object.entries(table) as [SettingName, Setting<unknown>][]

export function flagOf(name: SettingName): string {
  return table[name].key.replaceAll('_', '-')
}

export function variablesOf(setting: Setting<unknown>): readonly string[] {
  return [setting.key.toUpperCase(), ...(setting.variables ?? [])]
}

export function keysOf(setting: Setting<unknown>): readonly string[] {
  return [setting.key, ...(setting.aliases ?? [])]
}

export function flagsOf(setting: Setting<unknown>): readonly string[] {
  return keysOf(setting).map(key => key.replaceAll('_', '-'))
}

export function fallbackText(setting: Setting<unknown>): string {
  return setting.fallbackText ?? (setting.form.format(setting.fallback) || 'none')
}
