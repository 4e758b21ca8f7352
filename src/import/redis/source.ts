/**
 * Redis as a source to follow, without PSYNC or CONFIG SET. `CLIENT TRACKING … BCAST` names the changed keys, except:
 *
 * - It does not name their database, so a key is read again in every database that has had keys.
 * - A flush names no key, and SWAPDB sends nothing. Everything is copied again.
 * - Consumer groups and XSETID change a stream without a message. The command counters of INFO reveal that they ran.
 * - A message is lost with its connection, which Redis also closes if the subscriber is slow. Everything is copied again.
 *
 * An expiry needs no message, because the destination has the same time.
 */
import { databaseCount } from '../../api/databases.ts'
import { isError, RemoteError, RoundhouseError } from '../../errors.ts'
import { amount } from '../../lib/plural.ts'
import type { Changes, KeyReader, KeySink, Source, Subscription } from '../source.ts'
import { addressOf, RedisConnection, type RedisEndpoint } from './connection.ts'
import { type Master, RedisKeys } from './keys.ts'
import { keyCountsIn, mastersOf, type Owner, ownersAt, ownersOf, textOf } from './servers.ts'

const channel = '__redis__:invalidate'
/** The names of streams are remembered up to this size. Beyond it, finding the streams takes a scan. */
const streamBytesMax = 16 * 1024 * 1024
const streamBytes = 96
const pageStreams = 1_000

/** The commands that change something without a message, by what must be copied again. */
const silent = {
  databases: /^swapdb$/,
  streams: /^(xgroup(\|create)?|xsetid)$/,
  // Any other stream command counts unless it is known to be harmless, so that those of later releases do too.
  groups: /^x(?!(add|del|trim|len|range|revrange|read|pending|info(\|\w+)?)$)/,
}

export class RedisSource implements Source {
  readonly name: string
  readonly clusterId = null
  readonly databases: readonly number[]
  private readonly seed: RedisEndpoint
  private readonly isAll: boolean
  /** The nodes of a cluster when it was last seen, because the seed may be the one that fails. */
  private nodes: readonly RedisEndpoint[] = []
  /** The latest INFO of each master. */
  private infos: readonly string[] = []
  private hasSubscribed = false

  /** `into` receives the seed's database. If it is null, every database is copied to the one with the same number. */
  constructor(seed: RedisEndpoint, into: number | null) {
    this.seed = seed
    this.isAll = into === null
    this.databases = into === null ? Array.from({ length: databaseCount }, (_, i) => i) : [into]
    this.name = this.nameAt(seed)
  }

  get aliases(): readonly string[] {
    return this.nodes.map(node => this.nameAt(node))
  }

  private nameAt(node: RedisEndpoint): string {
    const selection = this.isAll ? '' : `/${this.seed.database} (into database ${this.databases[0]})`
    return `redis://${addressOf(node)}${selection}`
  }

  /** Throws unless the source can be followed. It changes nothing. */
  async check(): Promise<void> {
    const controller = new AbortController()
    const ignored = { key() {}, async keys() {}, everything() {}, fail() {} }
    await this.track(ignored, controller.signal).finally(() => controller.abort())
  }

  async open(signal: AbortSignal): Promise<KeyReader> {
    const { masters } = await this.discover(signal)
    const used = this.usedIn(this.infos)
    return new RedisKeys(masters, database => this.sourceOf(database, used), signal)
  }

  async subscribe(changes: Changes, _position: string | null, signal: AbortSignal): Promise<Subscription> {
    const subscription = await this.track(changes, signal)
    changes.everything(this.databases, this.hasSubscribed ? 'changes may have been missed' : null)
    this.hasSubscribed = true
    return subscription
  }

  remarks() {
    const most = (field: string) => Math.max(0, ...this.infos.map(info => Number(fieldOf(info, field) ?? 0)))
    const [scripts, functions] = [most('number_of_cached_scripts'), most('number_of_functions')]
    const beyond = new Set(this.infos.flatMap(info => [...keyCountsIn(info).keys()]))
    const notes = [
      scripts > 0 &&
        `${amount(scripts, 'cached script')}, which Redis cannot list; clients resend them after NOSCRIPT`,
      functions > 0 && `${amount(functions, 'function')}, because FCALL is not supported`,
      this.infos.some(info => fieldOf(info, 'role') === 'slave') &&
        'writes that the source, which is a replica, has not received from its master',
    ]
    const failures = [...beyond]
      .filter(number => this.isAll && number >= databaseCount)
      .map(number => `database ${number}; add it to the URL, and choose a database with --database`)
    return { notes: notes.filter(note => note !== false), failures }
  }

  private sourceOf(database: number, used: ReadonlySet<number>): number | null {
    if (!this.isAll) return this.seed.database
    return used.has(database) ? database : null
  }

  private usedIn(infos: readonly string[]): Set<number> {
    if (!this.isAll) return new Set(this.databases)
    const numbers = infos.flatMap(info => [...keyCountsIn(info).keys()])
    return new Set(numbers.filter(number => number < databaseCount))
  }

  private async discover(signal: AbortSignal): Promise<{ owners: readonly Owner[]; masters: Master[] }> {
    let owners = ownersOf(this.seed, signal)
    for (const node of this.nodes) owners = owners.catch(() => ownersOf(node, signal))
    this.nodes = (await owners).flatMap(({ endpoint, replicas }) => [endpoint, ...replicas])
    const masters = await mastersOf(await owners, signal)
    this.infos = masters.map(({ info }) => info)
    if (this.infos.includes(''))
      throw new RemoteError('DENIED', `${this.name} denied INFO, which --follow and --compare need`)
    if (this.infos.some(info => fieldOf(info, 'server_name') === 'roundhouse'))
      throw this.rejection(
        'it is a Roundhouse node; to copy from another cluster, use roundhouse://HOST:PORT',
      )
    return { owners: await owners, masters }
  }

  private async track(changes: Changes, signal: AbortSignal): Promise<Subscription> {
    const { owners, masters } = await this.discover(signal)
    const used = new Set<number>()
    const keys = new RedisKeys(masters, database => this.sourceOf(database, used), signal)
    const streams = new KnownStreams()
    const trackers: { readonly connection: RedisConnection; readonly runId: string | undefined }[] = []
    for (const { endpoint } of masters) {
      const connection = await RedisConnection.open(endpoint, signal)
      trackers.push({
        connection,
        runId: fieldOf(String(await connection.sendOne('INFO', 'server')), 'run_id'),
      })
      await this.listen(connection, changes, used)
    }
    const poll = (master: Master, i: number) => this.poll(keys, master, trackers[i]!, owners)
    // Both the used databases and the counters are first read after tracking has started, and before any key is.
    let before = await Promise.all(masters.map(poll))
    for (const database of this.usedIn(before)) used.add(database)
    return {
      scan: database => keys.scan(database),
      missing: (database, names) => keys.missing(database, names),
      read: (database, names, sink: KeySink) =>
        keys.read(database, names, { ...sink, onStream: (name, has) => streams.set(database, name, has) }),
      close: () => keys.close(),
      sync: async () => {
        const infos = await Promise.all(masters.map(poll))
        const hasRun = (commands: RegExp) => infos.some((info, i) => hasRunSince(before[i]!, info, commands))
        const fresh = [...this.usedIn(infos)].filter(database => !used.has(database))
        for (const database of fresh) used.add(database)
        changes.everything(fresh, null)
        if (hasRun(silent.databases)) changes.everything(this.databases, 'SWAPDB or CONFIG RESETSTAT was run')
        else if (hasRun(silent.groups))
          for (const database of used)
            for await (const names of streams.take(database, hasRun(silent.streams)) ??
              keys.scan(database, 'TYPE', 'stream'))
              await changes.keys(database, names)
        before = infos
        this.infos = infos
        return null
      },
    }
  }

  /** In RESP2, messages reach only a subscriber, so the connection redirects them to itself. */
  private async listen(
    connection: RedisConnection,
    changes: Changes,
    used: ReadonlySet<number>,
  ): Promise<void> {
    try {
      const id = String(await connection.sendOne('CLIENT', 'ID'))
      await connection.sendOne('CLIENT', 'TRACKING', 'ON', 'REDIRECT', id, 'BCAST')
    } catch (error) {
      if (!isError(error, 'IMPORT')) throw error
      throw this.rejection(`--follow needs CLIENT TRACKING, which Redis has since 6.0 (${error.message})`)
    }
    connection.listener = {
      onMessage: names => {
        if (!Array.isArray(names)) return changes.everything(this.databases, 'a database was flushed')
        for (const database of used) for (const name of names) changes.key(database, name)
      },
      onFailure: changes.fail,
    }
    await connection.sendOne('SUBSCRIBE', channel)
  }

  /** Returns the master's INFO once all its earlier messages have arrived. Throws if it may no longer be the source. */
  private async poll(
    keys: RedisKeys,
    master: Master,
    tracker: { readonly connection: RedisConnection; readonly runId: string | undefined },
    owners: readonly Owner[],
  ): Promise<string> {
    const connection = await keys.connectionTo(master, this.seed.database)
    const info = String(await connection.sendOne('INFO', 'all'))
    if (!info.includes('cmdstat_'))
      throw this.rejection(
        'its INFO has no command statistics, without which --follow would miss some changes',
      )
    // Redis sends the messages of one pass of its event loop after the replies, so only the second reply follows them all.
    await tracker.connection.sendOne('PING')
    await tracker.connection.sendOne('PING')
    const isSame =
      fieldOf(info, 'run_id') === tracker.runId &&
      (fieldOf(info, 'cluster_enabled') !== '1' || textOf(await ownersAt(connection)) === textOf(owners))
    if (isSame) return info
    throw new RemoteError('NOT_READY', `${this.name} has failed over, or its slots have moved`)
  }

  private rejection(why: string): RoundhouseError {
    return new RoundhouseError('IMPORT', { source: this.name, why })
  }
}

const fieldOf = (info: string, field: string) => new RegExp(`^${field}:(\\S*)`, 'm').exec(info)?.[1]

/** Also true if the counters were reset, which the count of the import's own INFO calls reveals. */
function hasRunSince(before: string, after: string, commands: RegExp): boolean {
  const callsIn = (info: string, names: RegExp) =>
    Array.from(info.matchAll(/^cmdstat_([^:]+):calls=(\d+)(?:.*failed_calls=(\d+))?/gm))
      .filter(([, name]) => names.test(name!))
      .reduce((sum, [, , calls, failed = 0]) => sum + Number(calls) - Number(failed), 0)
  return (
    callsIn(after, commands) !== callsIn(before, commands) ||
    callsIn(after, /^info$/) <= callsIn(before, /^info$/)
  )
}

/** The streams that were read, and whether they may have groups. */
class KnownStreams {
  private readonly byDatabase = new Map<number, Map<string, boolean>>()
  private bytes = 0
  private isIncomplete = false

  set(database: number, name: Buffer, mayHaveGroups: boolean): void {
    if (this.isIncomplete) return
    const streams = this.byDatabase.get(database) ?? new Map<string, boolean>()
    const { size } = streams
    this.byDatabase.set(database, streams.set(name.toString('latin1'), mayHaveGroups))
    this.bytes += (streams.size - size) * (streamBytes + name.length)
    this.isIncomplete = this.bytes > streamBytesMax
    if (this.isIncomplete) this.byDatabase.clear()
  }

  /** Returns pages of names, or null if some are unknown. It forgets them, since reading a stream adds it again. */
  take(database: number, isAll: boolean): Buffer[][] | null {
    if (this.isIncomplete) return null
    const streams = this.byDatabase.get(database)
    const pages: Buffer[][] = []
    for (const [name, mayHaveGroups] of streams ?? []) {
      if (!isAll && !mayHaveGroups) continue
      streams!.delete(name)
      this.bytes -= streamBytes + name.length
      if ((pages.at(-1)?.length ?? pageStreams) === pageStreams) pages.push([])
      pages.at(-1)!.push(Buffer.from(name, 'latin1'))
    }
    return pages
  }
}
