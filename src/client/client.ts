/**
 * The public client: typed methods, `run` for any command, pipelines and scans. A `Client` is a cheap view of one
 * engine. `with`, `stale` and `buffers` create further views of the same engine with other settings.
 */

import { keysAmong, type ResultKind } from '../base/api/command-facts.ts'
import { databaseCount } from '../base/api/databases.ts'
import { type Admin, adminOf } from './cluster/admin.ts'
import { type ClusterEventOptions, type ClusterEventPage, readClusterEvents } from './cluster/events.ts'
import { Placement } from './cluster/placement.ts'
import { readSlowLog, type SlowLog, type SlowLogOptions } from './cluster/slow-log.ts'
import { readTop, type Top, type TopOptions } from './cluster/top.ts'
import { type AtomicAppend, type AtomicCommand, type AtomicResult, atomic } from './commands/atomic.ts'
import { type CompareAndSetOptions, compareAndSet, revisionIn } from './commands/compare-and-set.ts'
import {
  type KeyPage,
  type ListedKey,
  type ListOptions,
  listAll,
  listCall,
  readKeyPage,
} from './commands/list.ts'
import { type AnyMethodSpec, type CommandFacts, factsOf, type MethodSpec } from './commands/method.ts'
import { Pipeline } from './commands/pipeline.ts'
import { PipelineOrder } from './commands/pipeline-order.ts'
import {
  type Decode,
  decodeBytes,
  decodeText,
  type Page,
  type ReplyTypes,
  readReply,
  readValue,
  type Value,
} from './commands/reply.ts'
import { type commands, defineMethods, type ScanOptions } from './commands/table.ts'
import { runTransaction, type Transaction, type TransactionOptions } from './commands/transaction.ts'
import { type Address, defaultNodes, type HostAndPort, parseAddresses } from './core/addresses.ts'
import { agentOf } from './core/agent.ts'
import type { EngineReply } from './core/call.ts'
import { ClusterIdentity } from './core/cluster-identity.ts'
import { traced } from './core/diagnostics.ts'
import { unreachableMsDefault } from './core/discovery.ts'
import { Engine } from './core/engine.ts'
import { engineDefaults } from './core/engine-options.ts'
import { type Duration, type Input, inputBytes, invalidInput } from './core/input.ts'
import {
  type AnyCase,
  any,
  duration,
  integer,
  type Kinds,
  oneOf,
  optionsOf,
  orInfinity,
  size,
  text,
  wordsOf,
} from './core/options.ts'
import type { Deadline } from './core/pending-call.ts'
import { authorizationOf, securityOf, type TlsOptions } from './core/tls.ts'
import { Geo } from './geo/geo.ts'
import { acquire, type LockOptions, lockRequest, tryAcquire } from './locks/acquire.ts'
import { Election } from './locks/election.ts'
import type { Lock } from './locks/lock.ts'
import { executeCommand } from './pubsub/execute.ts'
import { PubSubMethods } from './pubsub/methods.ts'
import type { ConsumeOptions } from './streams/consume-options.ts'
import { Consumer } from './streams/consumer.ts'
import { Partitions } from './streams/partitions.ts'
import { type Produced, Producer } from './streams/producer.ts'
import { type NewRecord, type ProduceOptions, produceOptions, protoRecord } from './streams/record.ts'
import { Streams } from './streams/streams.ts'
import { WatchMap, type WatchMapOptions } from './watch/map.ts'
import {
  type InitialEvent,
  positionOf,
  Watcher,
  type WatchOptions,
  type WatchTarget,
  watchOptions,
} from './watch/watch.ts'

export interface CallOptions {
  /** How long a call may take after it leaves the queue: 1 to 300,000 ms, or a string such as `5s`. */
  readonly timeout?: Duration | undefined
  /** Aborts calls. A write that was already sent has an unknown outcome. */
  readonly signal?: AbortSignal | undefined
  /** `stale` reads from any replica without contacting the leader. `execute` reports how old the result may be. */
  readonly read?: 'linearizable' | 'stale' | undefined
}

export interface ConnectOptions extends CallOptions {
  /** The `host:port` of any nodes of the cluster. The default is the nodes of `npm start` on this machine. */
  readonly addresses?: Address | readonly Address[] | undefined
  /** A single node, as an alternative to `addresses`. */
  readonly host?: string | undefined
  readonly port?: number | string | undefined
  /** `true` enables TLS with the certificate authorities that Node.js trusts. */
  readonly tls?: TlsOptions | boolean | undefined
  /** For clusters with users. The defaults are ROUNDHOUSE_USER and ROUNDHOUSE_PASSWORD. */
  readonly user?: string | undefined
  readonly password?: string | undefined
  /**
   * The database that holds all keys of this client, from 0 to 15. Database 0, the default, is spread over all shards. Each of the other
   * databases is stored in one shard.
   */
  readonly database?: number | undefined
  /** Identifies this program to the nodes. */
  readonly userAgent?: string | undefined
  readonly retry?:
    | {
        /**
         * The maximum number of attempts per call; 1 disables retries. By default a call is retried until its timeout.
         */
        readonly attempts?: number | undefined
        /** How long to wait before trying another node, in ms. The wait doubles after each timeout. The default is 2,000. */
        readonly attemptTimeout?: Duration | undefined
        /**
         * The pause between attempts starts at `minPause` and doubles up to `maxPause`. The defaults are 10 and 200 ms.
         */
        readonly minPause?: Duration | undefined
        readonly maxPause?: Duration | undefined
      }
    | undefined
  /**
   * Watches, subscriptions, consumers, blocking pops and waits for a lock fail with UNREACHABLE once no node has been reachable for this
   * long. The default is `30s`, and Infinity makes them retry without a limit.
   */
  readonly unreachableTimeout?: Duration | undefined
  /** The maximum number of calls in flight; others wait in the client. The default is 1,024. */
  readonly maxInFlight?: number | undefined
  /** The maximum number of waiting calls; more are rejected with QUEUE_FULL. By default only `maxBytes` limits them. */
  readonly maxQueued?: number | undefined
  /** The maximum size of the arguments of all calls, in bytes or as a string. The default is `64MiB`. */
  readonly maxBytes?: number | string | undefined
}

/** The result of `execute`: the value and where it came from. */
export interface Reply<Data> {
  readonly value: Value<Data>
  /**
   * The position in the shard's history at which the command ran, or -1 if no shard or several were involved. For a read, this revision can
   * be later than the key's last change, which `getrev` returns. `compareAndSet` accepts both.
   */
  readonly revision: number
  /** For a stale read, the maximum age of the data in ms. */
  readonly lagMs: number
  /** The `host:port` of the node that responded. */
  readonly node: string
}

type Table = typeof commands
type Method<Spec, Data> =
  Spec extends MethodSpec<infer Args, infer Kind extends ResultKind>
    ? (...args: Args) => Promise<ReplyTypes<Data>[Kind]>
    : never

/** A typed method for each command. */
export type CommandMethods<Data> = {
  [Name in keyof Table]: Table[Name] extends { counted: infer Counted }
    ? Method<Counted, Data> & Method<Table[Name], Data>
    : Method<Table[Name], Data>
}

const timeoutMsDefault = 5_000
/** Shards expire sessions, so a write must not be retried for longer than this. */
const timeoutMsMax = 300_000

const callOptions = {
  timeout: duration(1, 1, timeoutMsMax),
  signal: any<AbortSignal>(),
  read: oneOf('linearizable', 'stale'),
}
const connectOptions = {
  addresses: any<Address | readonly Address[]>(),
  host: text,
  port: any<number | string>(),
  tls: any<TlsOptions | boolean>(),
  userAgent: text,
  user: text,
  password: text,
  database: integer(0, databaseCount - 1),
  ...callOptions,
  retry: any<NonNullable<ConnectOptions['retry']>>(),
  unreachableTimeout: orInfinity(duration(1)),
  maxInFlight: integer(1, 100_000),
  maxQueued: integer(0, 1_000_000),
  maxBytes: size(1, 2 ** 31),
}
const retryOptions = {
  attempts: integer(1, 1_000),
  attemptTimeout: duration(1, 10, timeoutMsMax),
  minPause: duration(1, 1, 60_000),
  maxPause: duration(1, 1, 60_000),
}
const scanOptions = { match: any<Input>(), count: any<Input>() }
/** Redis's default of 10 would cost a request for every ten entries. Nodes also limit the bytes of a page. */
const scanCountDefault = 1_000

/** The stream state that all views of one engine share. */
interface Log {
  readonly partitions: Partitions
  readonly producer: Producer
}

interface ViewSettings<Data> extends Deadline {
  readonly isStale: boolean
  readonly decode: Decode<Data>
}

/**
 * Connects to a cluster and resolves when one node has responded. Rejects with CallError UNREACHABLE if none responds
 * within the timeout, and with TypeError for invalid options.
 */
export async function connect(target: Address | readonly Address[] | ConnectOptions = {}): Promise<Client> {
  const isAddress = typeof target === 'string' || Array.isArray(target)
  const options = optionsOf(isAddress ? { addresses: target } : target, connectOptions, 'connect')
  const { host, port, tls, userAgent, maxInFlight, maxQueued, maxBytes } = options
  const one = port === undefined ? host : ({ host: host ?? '127.0.0.1', port } satisfies HostAndPort)
  if (one !== undefined && options.addresses !== undefined)
    throw new TypeError('connect: specify either addresses, or a host and a port')
  const retry = optionsOf(options.retry, retryOptions, 'connect: retry')
  const { retry: defaults, ...limits } = engineDefaults
  const settings = withOptions(
    { timeoutMs: timeoutMsDefault, signal: null, isStale: false, decode: decodeText },
    { timeout: options.timeout, signal: options.signal, read: options.read },
  )
  const identity = new ClusterIdentity()
  identity.followsReplacement = true
  const engine = new Engine({
    identity,
    addresses: parseAddresses(options.addresses ?? one ?? process.env.ROUNDHOUSE_NODE ?? defaultNodes),
    security: securityOf(tls, authorizationOf(process.env, options.user, options.password)),
    userAgent: [userAgent, agentOf('client')].filter(each => each !== undefined).join(' '),
    database: options.database,
    inFlightMax: maxInFlight ?? limits.inFlightMax,
    queueMax: maxQueued ?? limits.queueMax,
    bytesMax: maxBytes ?? limits.bytesMax,
    retry: {
      attemptsMax: retry.attempts ?? defaults.attemptsMax,
      attemptMs: retry.attemptTimeout ?? defaults.attemptMs,
      pauseMs: { min: retry.minPause ?? defaults.pauseMs.min, max: retry.maxPause ?? defaults.pauseMs.max },
    },
  })
  try {
    await engine.nodes.connect(
      settings.timeoutMs,
      settings.signal,
      options.unreachableTimeout ?? unreachableMsDefault,
    )
  } catch (error) {
    await engine.destroy()
    throw error
  }
  // The signal applies only to connecting. To abort a client permanently, close it.
  return clientOf(engine, { ...settings, signal: null })
}

export function clientOf<Data>(engine: Engine, settings: ViewSettings<Data>): Client<Data> {
  const partitions = new Partitions(engine)
  return new Client(engine, { partitions, producer: new Producer(engine, partitions) }, settings)
}

class Base<Data> extends PubSubMethods<Data> {
  protected readonly engine: Engine
  private readonly log: Log
  protected readonly settings: ViewSettings<Data>

  /** Use `connect` to create a client. */
  constructor(engine: Engine, log: Log, settings: ViewSettings<Data>) {
    super()
    this.engine = engine
    this.log = log
    this.settings = settings
  }

  /** A view that reads from any replica. Its reads are faster, but may return old data. */
  get stale(): Client<Data> {
    return this.with({ read: 'stale' })
  }

  /** A view that returns values as Buffers instead of strings. */
  get buffers(): Client<Buffer> {
    return new Client(this.engine, this.log, { ...this.settings, decode: decodeBytes })
  }

  /** A view with other call options: `client.with({ timeout: 500, signal }).get('k')`. */
  with(options: CallOptions): Client<Data> {
    return new Client(this.engine, this.log, withOptions(this.settings, options))
  }

  /** Runs any command by name and returns its reply untyped. */
  async run(command: string, ...args: readonly Input[]): Promise<Value<Data>> {
    const name = command.toUpperCase()
    const { response } = await this.send(name, factsOf(name), args, null)
    return readValue(response, this.settings.decode)
  }

  /** Like `run`, but also returns the revision, the lag and the node. */
  async execute(command: string, ...args: readonly Input[]): Promise<Reply<Data>> {
    const name = command.toUpperCase()
    const { response, address } = await this.send(name, factsOf(name), args, null)
    return {
      value: readValue(response, this.settings.decode),
      revision: revisionIn(response),
      lagMs: response.lagMs,
      node: address,
    }
  }

  /**
   * Sets a key only if it has not changed since `revision`, which may come from `getrev`, `execute`, a watch event or an
   * earlier `compareAndSet` of this key. Revision 0 means that the key must not exist. Resolves with the key's new
   * revision, or with null if the key has changed or is gone.
   */
  compareAndSet(
    key: Input,
    value: Input,
    revision: number,
    options?: CompareAndSetOptions,
  ): Promise<number | null> {
    return this.with({ read: 'linearizable' }).operation(view =>
      compareAndSet((command, ...args) => view.execute(command, ...args), key, value, revision, options),
    )
  }

  /** Collects calls that take effect in order: `await client.pipeline().set('a', 1).incr('a').run()`. */
  pipeline(): Pipeline<Data, []> {
    return new Pipeline(calls => {
      const order = new PipelineOrder(this.engine)
      return this.operation(view =>
        Promise.allSettled(calls.map(({ spec, args }) => view.invoke(spec, args, order))),
      )
    })
  }

  /**
   * Iterates over keys in byte order, with their values: `for await (const { key, value } of client.list({ prefix: 'user:' }))`. A key
   * that exists during the whole iteration is returned exactly once.
   */
  list(options?: ListOptions): AsyncGenerator<ListedKey<Data>, void, void> {
    return listAll(page => this.listPage(page), options)
  }

  /**
   * Returns one page of `list`, with up to 1,000 keys. A page can have fewer keys than `limit` even if more keys follow, so continue until
   * its `cursor` is null.
   */
  async listPage(options?: ListOptions): Promise<KeyPage<Data>> {
    const { args, signal } = listCall(options)
    const view = signal === undefined ? this : this.with({ signal })
    const { response } = await view.send('KEY.LIST', factsOf('KEY.LIST'), args, null)
    return readKeyPage(response, this.settings.decode)
  }

  /** Iterates over the keys of all shards. A key that exists during the whole scan is returned exactly once. */
  async *scan(
    options: ScanOptions & AnyCase<{ readonly type?: string | undefined }> = {},
  ): AsyncGenerator<Data, void, void> {
    for await (const page of this.pages('SCAN', [], options, { type: any<Input>() }))
      for (const item of page) yield item as Data
  }

  /** Iterates over the fields and values of a hash. */
  async *hscan(
    key: Input,
    options: ScanOptions = {},
  ): AsyncGenerator<[field: Data, value: Data], void, void> {
    for await (const page of this.pages('HSCAN', [key], options))
      for (const item of page) yield item as [Data, Data]
  }

  /** Iterates over the members of a set. */
  async *sscan(key: Input, options: ScanOptions = {}): AsyncGenerator<Data, void, void> {
    for await (const page of this.pages('SSCAN', [key], options)) for (const item of page) yield item as Data
  }

  /** Iterates over the members and scores of a sorted set, ordered by member. */
  async *zscan(
    key: Input,
    options: ScanOptions = {},
  ): AsyncGenerator<{ member: Data; score: number }, void, void> {
    for await (const page of this.pages('ZSCAN', [key], options)) {
      for (const item of page) {
        const [member, score] = item as [Data, Data]
        yield { member, score: Number(String(score).replace(/inf$/, 'Infinity')) }
      }
    }
  }

  /**
   * Yields the committed changes of a key, or of all keys with a prefix, in order for each shard: `for await (const change of
   * client.watch({ prefix: 'user:' }))`. The watch survives node failures. A watch that falls too far behind throws CompactedError. With
   * `initial`, it loads the existing keys again instead.
   */
  watch(target: WatchTarget & WatchOptions & { readonly initial?: false | undefined }): Watcher<Data>
  watch(target: WatchTarget & WatchOptions): Watcher<Data, InitialEvent<Data>>
  watch(target: WatchTarget & WatchOptions): Watcher<Data, InitialEvent<Data>> {
    const {
      key,
      prefix,
      from,
      initial = false,
      values = true,
      signal,
    } = optionsOf(target, watchOptions, 'watch')
    if ((key === undefined) === (prefix === undefined))
      throw new TypeError('watch: specify either a key or a prefix')
    const given = argumentBytes((key ?? prefix)!, 'WATCH', 0)
    const { timeoutMs, decode } = this.settings
    return new Watcher({
      engine: this.engine,
      key: key === undefined ? null : given,
      prefix: key === undefined ? given : null,
      from: positionOf(from, key !== undefined),
      hasValues: values,
      isInitial: initial,
      timeoutMs,
      signal: signal ?? this.settings.signal,
      decode,
    })
  }

  /**
   * Loads the strings with a prefix into a map that stays current, also through failovers:
   * `const flags = await client.watchMap({ prefix: 'flag:' })`.
   */
  async watchMap(options: WatchMapOptions<Data>): Promise<WatchMap<Data>> {
    const known = {
      prefix: any<Input>(),
      onChange: any<WatchMapOptions<Data>['onChange']>(),
      signal: any<AbortSignal>(),
    }
    const { prefix, onChange, signal } = optionsOf(options, known, 'watchMap')
    if (prefix === undefined) throw new TypeError("watchMap: specify a prefix; '' matches every key")
    return await WatchMap.open(this.watch({ prefix, initial: true, signal }), onChange)
  }

  /** Saves geo objects and finds them by area and distance. */
  get geo(): Geo<Data> {
    return new Geo(
      (command, ...args) => this.run(command, ...args),
      work => this.operation(view => work(view.geo)),
      (namespace, area, from, signal) =>
        new Watcher({
          engine: this.engine,
          key: null,
          prefix: null,
          hasValues: true,
          geo: {
            namespace: argumentBytes(namespace, 'GEO.WATCH', 0),
            area: area.map((word, i) => argumentBytes(word, 'GEO.WATCH', 1 + i)),
          },
          from: positionOf(from, false),
          timeoutMs: this.settings.timeoutMs,
          signal: signal ?? this.settings.signal,
          decode: this.settings.decode,
        }),
      () => this.buffers.geo,
    )
  }

  /** The administrative calls, which take and return the messages of their RPCs: `await client.admin.checkStop({ nodeId: 'node2' })`. */
  get admin(): Admin {
    return adminOf(this.engine, this.settings)()
  }

  /** Reads the cluster's event log. */
  events(options?: ClusterEventOptions): Promise<ClusterEventPage> {
    return readClusterEvents(adminOf(this.engine, this.settings), options)
  }

  /** Plans rebalancing, changes the replication factor, and moves replicas and leaders. */
  get placement(): Placement {
    return new Placement(adminOf(this.engine, this.settings))
  }

  /** Returns the latest slow calls of all nodes and protocols, and where their time went. */
  slowLog(options?: SlowLogOptions): Promise<SlowLog> {
    return readSlowLog(adminOf(this.engine, this.settings), options)
  }

  /** Samples the calls of all nodes and protocols, and returns the busiest keys, partitions or clients. */
  top(options?: TopOptions): Promise<Top> {
    return readTop(adminOf(this.engine, this.settings), options)
  }

  /** Creates, lists, describes, changes, truncates and deletes streams. */
  get streams(): Streams {
    const { timeoutMs, signal } = this.settings
    return new Streams(this.engine, this.log.partitions, { timeoutMs, signal })
  }

  /**
   * Appends one or more records, and resolves with their positions when a majority of replicas has them on disk.
   * Concurrent calls are batched automatically, and the calls for one partition keep their order even across failures.
   * The records of one call for one partition are appended atomically.
   */
  produce(stream: string, record: Input | NewRecord, options?: ProduceOptions): Promise<Produced>
  produce(
    stream: string,
    records: readonly (Input | NewRecord)[],
    options?: ProduceOptions,
  ): Promise<readonly Produced[]>
  async produce(
    stream: string,
    given: Input | NewRecord | readonly (Input | NewRecord)[],
    options: ProduceOptions = {},
  ): Promise<Produced | readonly Produced[]> {
    const { timeoutMs, signal } = this.settings
    const { partition = null, ...common } = optionsOf(options, produceOptions, 'PRODUCE')
    const many: readonly (Input | NewRecord)[] | null = Array.isArray(given) ? given : null
    const one = many === null ? [given as Input | NewRecord] : many
    const records = one.map((record, i) =>
      protoRecord(record, common, many === null ? 'PRODUCE' : `PRODUCE: record ${i + 1}`),
    )
    const results = await traced({ command: 'PRODUCE', stream }, () =>
      this.log.producer.produce({ stream, records, partition, timeoutMs, signal }),
    )
    return many === null ? results[0]! : results
  }

  /**
   * Yields the records of one or more streams, and with `follow` also new ones: `for await (const record of
   * client.consume('orders'))`. It survives node failures, and reads only as fast as the caller iterates.
   */
  consume(names: string | readonly string[], options: ConsumeOptions = {}): Consumer<Data> {
    const { timeoutMs, decode } = this.settings
    return new Consumer({
      engine: this.engine,
      partitions: this.log.partitions,
      streams: this.streams,
      names,
      options,
      timeoutMs,
      decode,
      signal: options.signal ?? this.settings.signal,
    })
  }

  /**
   * Applies commands and appends on any keys and streams together: all are applied, or none. An unmet condition, such
   * as NX of SET, prevents all of them.
   */
  atomic(operations: readonly (AtomicCommand | AtomicAppend)[]): Promise<AtomicResult<Data>> {
    const { timeoutMs, signal, decode } = this.settings
    return this.engine.operation({ timeoutMs, signal }, deadline =>
      atomic(this.engine, this.log.partitions, operations, decode, deadline),
    )
  }

  /**
   * Runs a function that reads keys and decides what to write, as if no other client ran at the same time. The writes are committed
   * together when the function returns. If a key that the function read has changed by then, the function runs again, so it must have no
   * other side effects.
   */
  transaction<Result>(
    work: (transaction: Transaction<Data>) => Result | PromiseLike<Result>,
    options?: TransactionOptions,
  ): Promise<Result> {
    const { timeoutMs, signal, decode } = this.settings
    const context = { engine: this.engine, partitions: this.log.partitions, timeoutMs, signal, decode }
    return this.engine.operation(context, started => runTransaction(started, work, options))
  }

  /**
   * Waits for a lock, and renews the lock until it is released. Check the lock's `signal` to learn that it was lost, and pass its fencing
   * `token` to other systems.
   */
  async lock(name: Input, options: LockOptions = {}): Promise<Lock> {
    return await acquire(lockRequest(this.engine, this.settings, 'lock', name, options))
  }

  /** Like `lock`, but resolves with null instead of waiting if the lock is taken. */
  async tryLock(name: Input, options: LockOptions = {}): Promise<Lock | null> {
    return await tryAcquire(lockRequest(this.engine, this.settings, 'lock', name, options))
  }

  /** A leader election among all clients that use this name. */
  election(name: Input, options: LockOptions = {}): Election<Data> {
    return new Election(
      lockRequest(this.engine, this.settings, 'election', name, options),
      this.settings.decode,
    )
  }

  /**
   * Closes the client and all its views: rejects new calls, and resolves when the pending calls have settled. Running pipelines and
   * transactions get 30 seconds to finish, of which they may spend at most 3 seconds in the caller's own code. After that, their calls fail
   * with CLOSED.
   */
  close(): Promise<void> {
    return this.engine.close()
  }

  /** Closes immediately. Pending calls reject with CLOSED, and writes that were sent have an unknown outcome. */
  destroy(): Promise<void> {
    return this.engine.destroy()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /** Implements the typed methods. */
  protected async invoke(
    spec: AnyMethodSpec,
    args: readonly unknown[],
    order: PipelineOrder | null,
  ): Promise<unknown> {
    const { response } = await this.send(spec.name, spec, spec.args(...args), order)
    return readReply(spec, response, this.settings.decode)
  }

  /** Runs `work` as one operation. `close` waits for it, and meanwhile still accepts calls on the view that `work` receives. */
  private operation<Result>(work: (view: Client<Data>) => Promise<Result>): Promise<Result> {
    return this.engine.operation(this.settings, settings => work(new Client(this.engine, this.log, settings)))
  }

  private async *pages(
    command: string,
    key: readonly Input[],
    options: ScanOptions,
    more: Kinds = {},
  ): AsyncGenerator<Page<Data>['items'], void, void> {
    const { signal, ...requested } = options
    const words = wordsOf([requested], { ...scanOptions, ...more }, command)
    if (!words.some((word, i) => i % 2 === 0 && word === 'COUNT')) words.push('COUNT', scanCountDefault)
    const view = signal === undefined ? this : this.with({ signal })
    let cursor = '0'
    do {
      const page = (await view.run(command, ...key, cursor, ...words)) as Page<Data>
      yield page.items
      cursor = page.cursor
    } while (cursor !== '0')
  }

  private send(
    command: string,
    { access, keys }: CommandFacts,
    args: readonly Input[],
    order: PipelineOrder | null,
  ): Promise<EngineReply> {
    const { isStale, timeoutMs, signal, isContinuation } = this.settings
    const bytes = args.map((arg, index) => argumentBytes(arg, command, index))
    const call = {
      command,
      args: bytes,
      access,
      keys: keysAmong(bytes, keys),
      isStale: isStale && access === 'read',
      isOrdered: order !== null,
      timeoutMs,
      signal,
      isContinuation,
    }
    return order === null ? executeCommand(this.engine, call) : order.execute(call)
  }
}

/** The typed methods are defined on the prototype, so a view costs only one small object. */
export interface Client<Data = string> extends CommandMethods<Data> {}
// biome-ignore lint/suspicious/noUnsafeDeclarationMerging: the loop below defines what the interface declares
export class Client<Data = string> extends Base<Data> {}

defineMethods(Client.prototype, function (this: Client<unknown>, spec, args) {
  return this.invoke(spec, args, null)
})

function argumentBytes(value: Input, command: string, index: number): Buffer {
  const bytes = inputBytes(value)
  if (bytes === null) throw invalidInput(`${command}: argument ${index + 1}`, value)
  return bytes
}

function withOptions<Data>(settings: ViewSettings<Data>, options: CallOptions): ViewSettings<Data> {
  const { timeout, signal, read } = optionsOf(options, callOptions, 'with')
  return {
    ...settings,
    ...(timeout === undefined ? {} : { timeoutMs: timeout }),
    ...(signal === undefined ? {} : { signal }),
    ...(read === undefined ? {} : { isStale: read === 'stale' }),
  }
}
