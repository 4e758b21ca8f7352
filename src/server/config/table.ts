/** The table of settings, with their names, types, defaults and descriptions. Adding a setting takes one row. */
import { levelMin } from '../../base/feature-levels.ts'
import { locationOf } from './file.ts'
import {
  address,
  addresses,
  bindAddress,
  boolean,
  bootstrapForm,
  duration,
  type Form,
  host,
  hostNames,
  integer,
  masterNames,
  networks,
  oneOf,
  powerOfTwo,
  secondsOrDuration,
  size,
  someOf,
  text,
  trustedNetworks,
} from './forms.ts'

export interface Setting<T> {
  /**
   * The key in a configuration file. The flag is the key with dashes, and the main variable is the key in uppercase.
   */
  readonly key: string
  readonly form: Form<T>
  /** The default value. It is unused for required settings. */
  readonly fallback: T
  readonly fallbackText?: string
  readonly isRequired?: boolean
  /** Additional environment variables for this setting. */
  readonly variables?: readonly string[]
  /** Additional keys and flags: the names that this setting has in the systems that Roundhouse replaces. */
  readonly aliases?: readonly string[]
  /**
   * True if the default is as safe as any other value, so an invalid value in a `.env` shared with another program is
   * ignored instead of preventing startup. Never set it for access control, data location, replication or cluster
   * identity.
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

/** An optional additional port. 0 disables it. */
const extraPort = (key: string, meaning: string, more: Partial<Setting<number>> = {}) =>
  setting(key, integer(0, 65_535), 0, meaning, more)

export const table = {
  nodeId: setting(
    'node_id',
    text('1 to 64 letters, digits, dots, dashes or underscores', /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/),
    '',
    'Unique name of this node. It cannot be changed later.',
    { isRequired: true, aliases: ['node_name'] },
  ),
  host: setting('host', host, '0.0.0.0', 'Address to listen on.', {
    fallbackText: '0.0.0.0, or :: if the advertised address is IPv6',
  }),
  port: setting('port', integer(1, 65_535), 8080, 'Port for clients and peers.', { aliases: ['rpc_port'] }),
  bindAddr: setting(
    'bind_addr',
    bindAddress,
    '',
    'Host and port to listen on. If port is set to a different value, the node listens on both ports.',
    { fallbackText: 'host and port' },
  ),
  advertiseAddr: setting('advertise_addr', address, '', 'Address that other nodes use to reach this node.', {
    fallbackText: 'host (or this machine’s first address) and port',
  }),
  advertiseClientAddr: setting(
    'advertise_client_addr',
    address,
    '',
    'Address that clients outside the cluster’s network use to reach this node.',
    { fallbackText: 'advertise_addr, or 127.0.0.1 if no address is set and only localhost is served' },
  ),
  internalNetworks: setting(
    'internal_networks',
    networks,
    [] as readonly string[],
    'Networks whose clients receive advertise_addr instead of advertise_client_addr.',
    { fallbackText: 'this node’s subnet, except its gateway' },
  ),
  dataDir: path('data_dir', 'Directory for all data of this node.', { fallbackText: './data/NODE_ID' }),
  bootstrap: setting(
    'bootstrap',
    bootstrapForm,
    false as boolean | string,
    'Create a cluster if the data directory is empty and the node finds no earlier one. If the value is a node ID, only that node creates a cluster, so all nodes can share the setting.',
  ),
  bootstrapWaitMs: setting(
    'bootstrap_wait',
    duration('1ms', '1h', 'no wait'),
    3_000,
    'How long a node listens for the heartbeats of an earlier cluster before it creates one.',
    { fallbackText: 'three heartbeat intervals' },
  ),
  startEmpty: setting(
    'start_empty',
    boolean,
    false,
    'Create an empty cluster even if another cluster lists this node as a member, or backup_dir has backups. Use it for one start only.',
  ),
  awaitRestore: setting(
    'await_restore',
    boolean,
    false,
    'Make a new cluster reject clients and take no backup until a restore has finished. This is automatic if backup_dir has backups.',
  ),
  seed: setting<readonly string[]>(
    'seed',
    addresses,
    [],
    'Addresses of nodes to contact to join the cluster. (SEED_NODE_ID is accepted but ignored.)',
    {
      aliases: ['start_join_addrs'],
      variables: ['SEED_NODE_ADDR', 'SEED_NODE', 'SEED_NODES'],
    },
  ),
  clusterDns: setting(
    'cluster_dns',
    address,
    '',
    'DNS name that resolves to the nodes’ addresses, as an alternative to seeds. It is resolved repeatedly.',
  ),
  afterLeave: setting(
    'after_leave',
    oneOf('exit', 'stay'),
    'exit',
    'What the process does after its node leaves the cluster. exit: it exits with status 0. stay: it keeps running but is not ready, and joins as a new node after a restart, which moves its old files to `left/` in the data directory.',
  ),
  balancerPort: extraPort(
    'balancer_port',
    'Additional port for load balancers. It serves the same protocols as the main port, but refuses connections while the node starts or stops. Its callers need credentials or a trusted network, even on localhost. 0 disables it.',
  ),
  httpPort: extraPort(
    'http_port',
    'Additional port that serves only HTTP. The main ports also serve HTTP. 0 disables it.',
  ),
  redisPort: extraPort(
    'redis_port',
    'Additional port that serves only Redis clients. The main ports also serve them. 0 disables it.',
  ),
  redisClusterPort: extraPort('redis_cluster_port', 'Port for Redis Cluster clients. 0 disables it.'),
  redisSentinelPort: extraPort(
    'redis_sentinel_port',
    'Port for Sentinel clients that require a server with the role of a sentinel. The main ports serve all others. 0 disables it.',
  ),
  redisSentinelNames: setting(
    'redis_sentinel_names',
    masterNames,
    ['mymaster'] as readonly string[],
    'Master names that the node lists and announces to Sentinel clients, besides db1 to db15.',
  ),
  redisUnorderedPipelines: setting(
    'redis_unordered_pipelines',
    boolean,
    false,
    'Let the commands of a Redis connection take effect out of order if their keys are in different shards. Pipelines in database 0 then need no transaction, which is not always faster.',
  ),
  loggerheadReadPort: extraPort(
    'loggerhead_read_port',
    'Port for Loggerhead read queries (19998 in Loggerhead). 0 disables it.',
    { aliases: ['read_port'], variables: ['READ_PORT'], isSafeByDefault: true },
  ),
  loggerheadWritePort: extraPort(
    'loggerhead_write_port',
    'Port for Loggerhead write queries (19999 in Loggerhead). 0 disables it.',
    { aliases: ['write_port'], variables: ['WRITE_PORT'], isSafeByDefault: true },
  ),
  loggerheadSubPort: extraPort(
    'loggerhead_sub_port',
    'Additional port for Loggerhead reads and subscriptions. 0 disables it.',
    { aliases: ['sub_port'], variables: ['SUB_PORT'], isSafeByDefault: true },
  ),
  loggerheadConnectionsMax: setting(
    'loggerhead_max_connections',
    integer(1, 10_000),
    1_000,
    'Maximum number of concurrent Loggerhead connections. The read ports share one limit, and the write port has its own.',
    { aliases: ['max_connections'], variables: ['MAX_CONNECTIONS'], isSafeByDefault: true },
  ),
  loggerheadEofWaitMs: setting(
    'loggerhead_max_eof_wait',
    secondsOrDuration('1s', '1h'),
    30_000,
    'How long a Loggerhead client may leave responses unread after it closes its sending side.',
    { aliases: ['max_eof_wait'], variables: ['MAX_EOF_WAIT'], isSafeByDefault: true },
  ),
  kafkaAutoCreateTopics: setting(
    'kafka_auto_create_topics',
    boolean,
    true,
    'Create a missing topic when a Kafka client that may create streams requests it.',
  ),
  kafkaDefaultPartitions: setting(
    'kafka_default_partitions',
    integer(1, 1024),
    1,
    'Number of partitions of a topic that a Kafka client creates without giving a number.',
  ),
  kafkaGroupDelayMs: setting(
    'kafka_group_delay',
    duration('1ms', '5m', 'no delay'),
    500,
    'How long the first rebalance of an empty Kafka group waits for another member.',
  ),
  kafkaSessionTimeoutMs: setting(
    'kafka_session_timeout',
    duration('3s', '1h'),
    45_000,
    'How long a Kafka consumer with group.protocol=consumer may be silent and keep its partitions.',
  ),
  httpAllowedHost: setting(
    'http_allowed_host',
    hostNames,
    [] as readonly string[],
    'Host names that browsers may use for this node, in addition to those that the cluster advertises.',
  ),
  zone: setting(
    'zone',
    text('at most 64 letters, digits, dots, dashes or underscores', /^[A-Za-z0-9._-]{0,64}$/),
    '',
    'Failure domain of this node, such as its rack or availability zone. Replicas of a shard are placed in different zones if there are enough.',
  ),
  machine: setting(
    'machine',
    text('at most 253 letters, digits, dots, dashes or underscores', /^[A-Za-z0-9._-]{0,253}$/),
    '',
    'Name of the machine that this node runs on. A shard’s voters are spread over machines.',
    { fallbackText: 'the host name' },
  ),
  shardCount: setting(
    'shard_count',
    powerOfTwo(1, 4096),
    8,
    'Number of shards of a new cluster. Unless it is set, the shards double as the cluster grows. `roundhouse shard-count` raises the number later.',
  ),
  replicationFactor: setting(
    'replication_factor',
    integer(1, 7),
    3,
    'Number of replicas per shard in a new cluster. With two replicas, both vote. Otherwise an odd number of them vote, such as three of four. `roundhouse replication-factor` changes it later.',
  ),
  vNodeCount: setting(
    'v_node_count',
    integer(1, 4096),
    128,
    'Number of tokens per node on the hash ring. Fixed when the cluster is created.',
  ),
  heartbeatIntervalMs: setting(
    'heartbeat_interval',
    duration('50ms', '1m'),
    1_000,
    'Interval between gossip rounds.',
    { isSafeByDefault: true },
  ),
  gossipPeerCount: setting(
    'gossip_peer_count',
    integer(1, 16),
    2,
    'Number of peers contacted in each gossip round.',
    { isSafeByDefault: true },
  ),
  messageTimeoutMs: setting(
    'message_timeout',
    duration('100ms', '5m'),
    5_000,
    'How long a command may wait for a shard that makes no progress before it fails.',
    { isSafeByDefault: true },
  ),
  scriptTimeoutMs: setting(
    'script_timeout',
    duration('100ms', '1h'),
    30_000,
    'How long a script or a long command may run. Writes to its shard wait while it runs. The setting of the shard’s leader applies.',
    { isSafeByDefault: true },
  ),
  slowlogThresholdMs: setting(
    'slowlog_threshold',
    duration('1ms', '1h', 'no slow log'),
    100,
    'Calls that take this long are recorded in the slow log.',
    { isSafeByDefault: true },
  ),
  cleanupIntervalMs: setting(
    'cleanup_interval',
    duration('100ms', '1h'),
    10_000,
    'Interval between sweeps that delete expired keys.',
    { isSafeByDefault: true },
  ),
  raftTickMs: setting(
    'raft_tick',
    duration('5ms', '5s'),
    50,
    'Duration of a tick, the unit of Raft timeouts.',
  ),
  raftHeartbeatTicks: setting(
    'raft_heartbeat_interval',
    integer(1, 100),
    5,
    'Number of ticks between a leader’s heartbeats.',
  ),
  raftElectionTicks: setting(
    'raft_election_timeout',
    integer(3, 1_000),
    20,
    'Number of ticks without a leader before a follower starts an election. The actual timeout is random, up to twice this value.',
  ),
  memoryBytes: setting(
    'memory',
    size('256MiB', '1024GiB'),
    0,
    'Private memory that the node aims to stay within. It sizes all caches and queues, and clients are slowed down near the limit. The page cache is not included.',
    { fallbackText: 'the cgroup limit, if there is one', isSafeByDefault: true },
  ),
  journalBudgetBytes: setting(
    'journal_budget',
    size('64MiB', '1024GiB'),
    512 * 2 ** 20,
    'Amount of journal retained for absent followers. A follower that is further behind receives a snapshot. Unapplied entries, and those that a follower lacks while it is catching up, are always retained.',
  ),
  diskReserveBytes: setting(
    'disk_reserve',
    size('0B', '64GiB'),
    64 * 2 ** 20,
    'Disk space reserved for votes and compaction. A disk with less free space than this is nearly full. A shard rejects writes unless a quorum of its replicas is up and has space. 0 disables the reserve.',
  ),
  scrubIntervalMs: setting(
    'scrub_interval',
    duration('1m', '8760h', 'never'),
    24 * 3_600_000,
    'Interval between scrubs, which read all data on disk to detect corruption early. A scrub also starts immediately after an unclean shutdown.',
  ),
  scrubBytesPerSecond: setting(
    'scrub_rate',
    size('64KiB', '64GiB'),
    16 * 2 ** 20,
    'Average read rate of a scrub, in bytes per second. A scrub after an unclean shutdown is not limited.',
    { isSafeByDefault: true },
  ),
  rebalanceMovesMax: setting(
    'rebalance_moves',
    integer(1, 256),
    24,
    'Maximum number of shards whose replicas move at the same time.',
    { isSafeByDefault: true },
  ),
  balanceBySize: setting(
    'balance_by_size',
    boolean,
    true,
    'Balances replicas by their bytes and by disk space, in addition to their number. Give all nodes the same value.',
    { isSafeByDefault: true },
  ),
  balanceByLoad: setting(
    'balance_by_load',
    boolean,
    true,
    'Moves leaders and replicas off nodes that are busier than the others, and keeps the leaders of a small cluster together. Give all nodes the same value.',
    { isSafeByDefault: true },
  ),
  nodeDownAfterMs: setting(
    'node_down_after',
    duration('1m', '168h', 'never'),
    15 * 60_000,
    'How long a node may be down before its replicas are rebuilt on other nodes, if there are enough nodes.',
  ),
  clockJumpMsMax: setting(
    'clock_jump_max',
    duration('1h', '87600h', 'no limit'),
    30 * 86_400_000,
    'Largest forward jump of the clocks that the cluster follows, because wrong clocks would expire data. After a larger jump, a running cluster keeps its own time, and a starting one serves no data. With 0, the cluster follows every forward jump at once.',
  ),
  featureLevelMax: setting(
    'feature_level_max',
    integer(levelMin, 255),
    255,
    'Holds the cluster at this feature level, so that an upgrade can be rolled back. Remove it from all nodes to finalize the upgrade.',
    { fallbackText: 'no limit' },
  ),
  verifyIntervalMs: setting(
    'verify_interval',
    duration('1m', '720h', 'never'),
    24 * 3_600_000,
    'Interval between consistency checks, which compare all replicas of a shard.',
  ),
  rebalanceBytesPerSecond: setting(
    'rebalance_bandwidth',
    size('64KiB', '64GiB'),
    512 * 2 ** 20,
    'Maximum rate, in bytes per second, at which this node receives snapshots. It does not apply to a shard whose writes would outgrow the journal during the transfer.',
    { isSafeByDefault: true },
  ),
  trustedNetworks: setting(
    'trusted_networks',
    trustedNetworks,
    [] as readonly string[],
    'Networks from which clients and peers are served without authentication. Direct connections to localhost always are. local-subnets stands for the subnets of its interfaces.',
  ),
  tlsCertPath: path(
    'tls_cert_path',
    'PEM certificate of this node, including any intermediate certificates. Setting it and the key enables TLS for all connections.',
  ),
  tlsKeyPath: path('tls_key_path', 'PEM private key for the certificate.'),
  tlsCaPath: path(
    'tls_ca_path',
    'One or more PEM CA certificates. If set, callers must present a certificate signed by one of them, or a password if there are users. Otherwise, client certificates are not checked.',
  ),
  serverTlsCertFile: path(
    'server_tls_cert_file',
    'Certificate that this node presents on incoming connections.',
    {
      fallbackText: 'tls_cert_path',
    },
  ),
  serverTlsKeyFile: path('server_tls_key_file', 'Private key for server_tls_cert_file.', {
    fallbackText: 'tls_key_path',
  }),
  serverTlsCaFile: path('server_tls_ca_file', 'CA that signs the certificates of callers.', {
    fallbackText: 'tls_ca_path',
  }),
  peerTlsCertFile: path('peer_tls_cert_file', 'Certificate that this node presents to its peers.', {
    fallbackText: 'tls_cert_path',
  }),
  peerTlsKeyFile: path('peer_tls_key_file', 'Private key for peer_tls_cert_file.', {
    fallbackText: 'tls_key_path',
  }),
  peerTlsCaFile: path('peer_tls_ca_file', 'CA that signs the certificates of peers.', {
    fallbackText: 'tls_ca_path',
  }),
  usersFile: path(
    'users_file',
    'File of users and their passwords, as written by `roundhouse user add`. If set, anonymous callers are rejected.',
  ),
  aclPolicyFile: path(
    'acl_policy_file',
    'Casbin policy file, with one line `p, USER, OBJECT, ACTION` per permission.',
  ),
  aclModelFile: path(
    'acl_model_file',
    'Custom Casbin model for the policy. The built-in model supports roles and `*` in objects.',
    { fallbackText: 'built-in' },
  ),
  peerSecretFile: path(
    'peer_secret_file',
    'File with the shared secrets that nodes use to authenticate each other, one per line. If set, every peer needs one. Access control requires it unless the nodes have certificates.',
  ),
  forbid: setting(
    'forbid',
    someOf('flush', 'delete-stream', 'truncate-stream'),
    [],
    'Operations that no client may run, with or without access control. Give every node the same value.',
  ),
  auditStream: setting(
    'audit_stream',
    text('a stream', /^\P{Cc}{1,250}$/u),
    '',
    'Stream that receives audit events: logins, denied requests, administrative actions and access rule changes.',
    { fallbackText: 'none' },
  ),
  backupDir: path(
    'backup_dir',
    'Directory or s3://BUCKET/PREFIX for scheduled backups. All nodes need the same, on shared storage. A relative path is resolved against the working directory.',
    { fallbackText: 'no scheduled backups' },
  ),
  backupKeyFile: path(
    'backup_key_file',
    'File with the keys that encrypt everything in backup_dir, one per line. It is read at startup.',
    { fallbackText: 'no encryption' },
  ),
  backupContinuous: setting(
    'backup_continuous',
    boolean,
    false,
    'Also archive every write in backup_dir, so that "restore --at" can return to any moment. Set it on all nodes.',
  ),
  backupTakeOver: setting(
    'backup_take_over',
    boolean,
    false,
    'Continue the archive although the cluster lacks some archived writes, as after "recover --unsafe" or a return to old volumes. Never set it in a clone.',
  ),
  backupIntervalMs: setting(
    'backup_interval',
    duration('1m', '720h'),
    24 * 3_600_000,
    'Interval between the starts of scheduled backups.',
  ),
  backupKeep: setting(
    'backup_keep',
    integer(1, 1_000),
    7,
    'How long a backup is retained, as a multiple of backup_interval.',
  ),
  configFile: path(
    'config_file',
    'Configuration file: .yaml, .toml, .json or .env. Its keys are the flag names, written with _ or -.',
  ),
  logLevel: setting(
    'log_level',
    oneOf('debug', 'info', 'warn', 'error', 'silent'),
    'info',
    'Minimum severity of log messages.',
    { isSafeByDefault: true },
  ),
} as const

type Table = typeof table
export type SettingName = keyof Table
type ValueOf<S> = S extends Setting<infer T> ? T : never

/**
 * Settings by their names in the code. Durations are in milliseconds (…Ms), sizes in bytes and Raft timeouts in ticks.
 */
export type Settings = { readonly [Name in SettingName]: ValueOf<Table[Name]> } & {
  /** A second listening port from `bind_addr`, or null. */
  readonly secondPort: number | null
  /**
   * The explicitly configured settings and their origins. Only these cause an error if they differ from the cluster's.
   */
  readonly given: ReadonlyMap<SettingName, Origin>
}

/** Where a value came from. `name` has the spelling used there. */
export type Origin =
  | { readonly kind: 'flag' | 'variable'; readonly name: string }
  | { readonly kind: 'file'; readonly path: string; readonly line: number | null; readonly name: string }

/** `flag --port`, `variable PORT`, `conf.yaml:3 port`. */
export function originText(origin: Origin): string {
  return origin.kind === 'file'
    ? `${locationOf(origin.path, origin.line)} ${origin.name}`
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
