/**
 * Redis as a source to follow, without PSYNC or CONFIG SET. `CLIENT TRACKING … BCAST` names the changed keys, except:
 *
 * - It does not name their database, so a key is read again in every database that has had keys.
 * - A flush names no key, and SWAPDB sends nothing. Everything is copied again, but see follow/vanished.ts.
 * - Consumer groups and XSETID change a stream without a message. The command counters of INFO reveal that they ran.
 * - A message is lost with its connection, which Redis also closes if the subscriber is slow. Everything is copied again.
 *
 * An expiry needs no message, because the destination has the same time.
 */
import { databaseCount } from '../../../base/api/databases.ts'
import { importError, RemoteError } from '../../../base/errors.ts'
import { partsOf } from '../../../base/lib/lists.ts'
import type { Changes, KeyReader, KeySink, Retry, Source, Subscription } from '../source.ts'
import { addressOf, type RedisEndpoint } from './connection.ts'
import { RedisKeys } from './keys.ts'
import {
  doubtIn,
  fieldOf,
  keyCountsIn,
  mastersOf,
  nameOf,
  ownersAt,
  ownersOf,
  remarksOn,
  requireClosedSlots,
  type Server,
  slotsOf,
} from './servers.ts'
import { track } from './tracker.ts'

/** Without CLUSTER NODES, a check for open slots takes a command per slot. */
const slotCheckMs = 2_000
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
  private readonly isExcluded: (database: number) => boolean
  /** The nodes of a cluster when it was last seen, because the seed may be the one that fails. */
  private nodes: readonly RedisEndpoint[] = []
  /** The latest INFO of each master. */
  private infos: readonly string[] = []
  private hasSubscribed = false
  /** The time of the latest message about a flush, for a server without command counters. */
  private lastFlush: readonly string[] = []
  /** Counts the times that slots have moved between the known masters. */
  private slotMoves = 0

  /**
   * `into` receives the seed's database. If it is null, every database is copied to the one with the same number. Any other
   * database that has keys is reported as a failure, unless it is excluded.
   */
  constructor(seed: RedisEndpoint, into: number | null, isExcluded = (_database: number) => into !== null) {
    this.isExcluded = isExcluded
    this.seed = seed
    this.isAll = into === null
    this.databases =
      into === null ? Array.from({ length: databaseCount }, (_, i) => i).filter(i => !isExcluded(i)) : [into]
    this.name = this.nameAt(seed)
  }

  /** The name that this selection has at another address. */
  nameAt(server: RedisEndpoint): string {
    const selection = this.isAll ? '' : `/${this.seed.database} (into database ${this.databases[0]})`
    return `redis://${addressOf(server)}${selection}`
  }

  async identify() {
    const controller = new AbortController()
    if (this.infos.length === 0) await this.discover(controller.signal).finally(() => controller.abort())
    const replicas = this.infos.filter(info => fieldOf(info, 'role') === 'slave')
    return {
      processes: this.infos.flatMap(info => fieldOf(info, 'run_id') ?? []),
      replicated: replicas.flatMap(info => fieldOf(info, 'master_replid') ?? []),
    }
  }

  /** Throws unless the source can be followed. It changes nothing. */
  async check(): Promise<void> {
    const controller = new AbortController()
    const ignored = { key() {}, async keys() {}, everything() {}, fail() {} }
    await this.track(ignored, controller.signal).finally(() => controller.abort())
  }

  async open(signal: AbortSignal): Promise<KeyReader> {
    const masters = await this.discover(signal)
    const used = this.usedIn(this.infos)
    const keys = new RedisKeys(masters, database => this.sourceOf(database, used), signal)
    const { slotMoves } = this
    const confirm = async () => {
      await this.poll(keys, masters, true)
      if (this.slotMoves !== slotMoves)
        throw keys.replaced(`${this.name}: slots have moved during the comparison`)
    }
    await confirm()
    return Object.assign(keys, { confirm })
  }

  async subscribe(changes: Changes, _position: string | null, signal: AbortSignal): Promise<Subscription> {
    const subscription = await this.track(changes, signal)
    changes.everything(this.databases, this.hasSubscribed ? 'changes may have been missed' : null)
    this.hasSubscribed = true
    return subscription
  }

  whyEmpty(): string | null {
    const used = databasesIn(this.infos)
    if (this.isAll || used.size === 0 || used.has(this.seed.database)) return null
    return `database ${this.seed.database} of the URL has no keys: the source has keys in database ${[...used].join(', ')}`
  }

  remarks(isAllSelected: boolean) {
    const { notes, failures: others } = remarksOn(this.infos, isAllSelected)
    const failures = [...databasesIn(this.infos)]
      .filter(
        number =>
          !this.isExcluded(number) && (this.isAll ? number >= databaseCount : number !== this.seed.database),
      )
      .map(
        number =>
          `database ${number}; add it to the URL, and choose a database with --database, or add --exclude-database ${number}`,
      )
    return { notes, failures: [...failures, ...others] }
  }

  private sourceOf(database: number, used: ReadonlySet<number>): number | null {
    if (!this.isAll) return this.seed.database
    return used.has(database) ? database : null
  }

  private usedIn(infos: readonly string[]): Set<number> {
    if (!this.isAll) return new Set(this.databases)
    return new Set([...databasesIn(infos)].filter(number => this.databases.includes(number)))
  }

  private async discover(signal: AbortSignal): Promise<Server[]> {
    let owners = ownersOf(this.seed, signal)
    for (const node of this.nodes) owners = owners.catch(() => ownersOf(node, signal))
    this.nodes = (await owners).flatMap(({ endpoint, replicas }) => [endpoint, ...replicas])
    const masters = await mastersOf(await owners, signal)
    this.infos = masters.map(({ info }) => info)
    if (this.infos.includes(''))
      throw new RemoteError('DENIED', `${this.name} denied INFO, which --follow and --compare need`)
    if (this.infos.some(info => fieldOf(info, 'server_name') === 'roundhouse'))
      throw importError(
        this.name,
        'it is a Roundhouse node; to copy from another cluster, use roundhouse://HOST:PORT',
      )
    return masters
  }

  private async track(
    changes: Omit<Changes, 'copied' | 'retry' | 'isDryRun'>,
    signal: AbortSignal,
  ): Promise<Subscription> {
    const masters = await this.discover(signal)
    const used = new Set<number>()
    const keys = new RedisKeys(masters, database => this.sourceOf(database, used), signal)
    keys.onReplaced = changes.fail
    const streams = new KnownStreams()
    const onNames = (names: readonly Buffer[] | null) => {
      for (const database of used) for (const name of names ?? []) changes.key(database, name)
      if (names !== null) return
      this.lastFlush = [`${Date.now()}`]
      changes.everything(this.databases, 'a database was flushed')
    }
    const milestones = await Promise.all(masters.map(master => track(master, onNames, changes.fail, signal)))
    const confirm = async (checksSlots = false) => {
      const infos = await this.poll(keys, masters, checksSlots)
      await Promise.all(milestones.map(milestone => milestone()))
      return infos
    }
    // Both the used databases and the counters are first read after tracking has started, and before any key is.
    let before = await confirm()
    for (const database of this.usedIn(before)) used.add(database)
    let [slotsCheckedMs, isDrainPrepared] = [Number.NEGATIVE_INFINITY, false]
    const source = this
    return {
      async *scan(database: number, retry: Retry) {
        const { slotMoves } = source
        yield* keys.scan(database, retry)
        await retry(confirm)
        // A slot can move as a whole, without messages, from a master that the scan had not reached to one that it had.
        if (source.slotMoves !== slotMoves) changes.everything([database], 'slots have moved during a scan')
      },
      missing: (database, names) => keys.missing(database, names),
      read: (database, names, sink: KeySink) =>
        keys.read(database, names, { ...sink, onStream: (name, has) => streams.set(database, name, has) }),
      confirm: async () => void (await confirm()),
      lineage: () => this.infos.map(idsIn),
      flushes: () =>
        this.infos.flatMap(info => (info.includes('cmdstat_') ? flushesIn(info) : this.lastFlush)),
      close: () => keys.close(),
      sync: async isDraining => {
        const hasCounters = before.every(info => info.includes('cmdstat_'))
        if (isDraining && !isDrainPrepared && !hasCounters)
          changes.everything(this.databases, 'INFO does not show whether SWAPDB was run')
        isDrainPrepared ||= isDraining
        const checksSlots = isDraining || performance.now() >= slotsCheckedMs + slotCheckMs
        const infos = await confirm(checksSlots)
        if (checksSlots) slotsCheckedMs = performance.now()
        const hasRun = (commands: RegExp) =>
          !hasCounters || infos.some((info, i) => hasRunSince(before[i]!, info, commands))
        const fresh = [...this.usedIn(infos)].filter(database => !used.has(database))
        for (const database of fresh) used.add(database)
        changes.everything(fresh, null)
        // A failover can keep the connections open. The new copy records the lineage, which a later process must find.
        if (infos.some((info, i) => idsIn(info)[0] !== idsIn(before[i]!)[0]))
          changes.everything(this.databases, 'the source has failed over')
        else if (hasCounters && hasRun(silent.databases))
          changes.everything(this.databases, 'SWAPDB or CONFIG RESETSTAT was run')
        else if (hasRun(silent.groups))
          for (const database of used)
            for await (const names of streams.take(database, hasRun(silent.streams)) ??
              keys.scan(database, work => work(), 'TYPE', 'stream'))
              await changes.keys(database, names)
        before = infos
        return null
      },
    }
  }

  /** Returns the INFO of each master. Throws NOT_READY unless they are current, and still have all the keys. */
  private async poll(keys: RedisKeys, masters: readonly Server[], checksSlots: boolean): Promise<string[]> {
    const known = new Set(masters.map(({ endpoint }) => nameOf(endpoint)))
    const infos = await Promise.all(
      masters.map(async master => {
        const connection = await keys.connectionTo(master, this.seed.database)
        const info = String(await connection.sendOne('INFO', 'all'))
        if (fieldOf(info, 'cluster_enabled') === '1') {
          // The owners are read last, so that a slot which closes in between is seen at its new master.
          const open = checksSlots && (await requireClosedSlots(connection, master).catch(error => error))
          const owners = await ownersAt(connection)
          if (owners.some(({ endpoint }) => !known.has(nameOf(endpoint))))
            throw keys.replaced(`${this.name} has failed over, or has a new master`)
          // Both masters of a slot report the keys that move, so only the routing changes.
          const slots = slotsOf(master.endpoint, owners)
          if (String(slots) !== String(master.slots)) this.slotMoves++
          master.slots = slots
          if (open) throw open
        }
        const doubt = doubtIn(info)
        if (doubt !== null) throw new RemoteError('NOT_READY', `${connection.address} ${doubt}`)
        return info
      }),
    )
    this.infos = infos
    return infos
  }
}

const databasesIn = (infos: readonly string[]) =>
  new Set(infos.flatMap(info => [...keyCountsIn(info).keys()]))

/** A master keeps its data for as long as it runs, but a replica has whatever its master has. */
const idsIn = (info: string) =>
  [...(fieldOf(info, 'role') === 'slave' ? [] : ['run_id']), 'master_replid', 'master_replid2']
    .map(field => fieldOf(info, field) ?? '')
    .filter(id => /[^0]/.test(id))

const callsIn = (info: string, names: RegExp) =>
  Array.from(info.matchAll(/^cmdstat_([^:]+):calls=(\d+)(?:.*failed_calls=(\d+))?/gm))
    .filter(([, name]) => names.test(name!))
    .reduce((sum, [, , calls, failed = 0]) => sum + Number(calls) - Number(failed), 0)

/** The counters also show a flush that has run while no import did. */
function flushesIn(info: string): string[] {
  const calls = callsIn(info, /^flush(all|db)$/)
  return calls === 0 ? [] : [`${fieldOf(info, 'run_id')}:${calls}`]
}

/** Also true if the counters were reset, which the count of the import's own INFO calls reveals. */
function hasRunSince(before: string, after: string, commands: RegExp): boolean {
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
    const names: Buffer[] = []
    for (const [name, mayHaveGroups] of streams ?? []) {
      if (!isAll && !mayHaveGroups) continue
      streams!.delete(name)
      this.bytes -= streamBytes + name.length
      names.push(Buffer.from(name, 'latin1'))
    }
    return [...partsOf(names, pageStreams)]
  }
}
