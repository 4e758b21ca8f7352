/**
 * Client-side caching for one connection: which keys it has read, and the invalidations that it gets.
 *
 * Invariant: a reply is followed by an invalidation once its key changes. A key is tracked before its read starts, and
 * is untracked only together with an invalidation that goes out behind the replies of all commands started by then. A
 * reply therefore cannot overtake the invalidation that concerns it. An unneeded invalidation is always safe.
 *
 * The undeclared keys of a script are known only with its reply. Until then the connection receives the changes of all keys.
 * Like any others, those are compared with the tracked keys only after the replies.
 */
import { slotOf } from '../../base/api/slot.ts'
import { hasCode } from '../../base/errors.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../base/lib/bytes.ts'
import type { Tracker, TrackingListener } from '../../cluster/node/tracking/ports.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import type { ScriptReads } from '../../core/commands/scripts/calls.ts'
import { exec } from '../../core/commands/server/exec.ts'
import { parseSafeInteger } from '../../core/commands/shared/integer.ts'
import { keysOf } from '../../core/commands/shared/scatter.ts'
import { commands } from '../../core/commands/table.ts'
import { limits } from '../../core/keyspace/limits.ts'
import type { Change } from '../../core/keyspace/watch/changes.ts'
import type { CallMemory } from '../shared/connections.ts'
import type { RespClient } from './client.ts'
import type { RedisRequest, TrackingSettings } from './ports.ts'
import { array, bulk, integer, text } from './values.ts'
import { type RespVersion, RespWriter } from './writer.ts'

/** The keys of a command or of a transaction, as latin1 strings. */
interface Touched {
  readonly read: string[]
  readonly written: string[]
  isFlush: boolean
  hasScript: boolean
  /** It may run on a shard other than that of `read` and `written`, so its revision cannot be used. */
  mayLeaveShard: boolean
}

interface TrackedKey {
  /** The revision that the first read observed, or 0 if unknown. The client has seen every change up to it. */
  seen: number
  /** The database of that read. Revisions of other databases cannot be compared with it. */
  readonly database: number
}

/** The connection's latest writes that are remembered until their changes arrive. An older one is reported to it. */
const ownWritesMax = 1_024
/** The approximate cost of a change that waits for replies, excluding its key. */
const heldChangeBytes = 128
const invalidateWord = text('invalidate')
const messageWord = text('message')
const invalidationChannel = text('__redis__:invalidate')

export class ClientTracking implements TrackingListener {
  settings: TrackingSettings<RespClient>
  /** CLIENT CACHING has made the next command or transaction an exception to the mode. */
  isException = false
  isRedirectBroken = false
  private readonly client: RespClient
  private readonly memory: CallMemory
  private readonly tracked = new Map<string, TrackedKey>()
  /** `database revision key` of each write of this connection, oldest first. */
  private readonly ownWrites = new Set<string>()
  private tracker: Tracker
  private queued: Touched = nothingTouched()
  /** The shard call that the starting command is about to make, and what to do with its revision. */
  private expected: { readonly command: string; readonly note: (revision: number) => void } | null = null
  /** The keys that the latest command tracked. */
  private lastRead: readonly string[] = []
  /** The commands with scripts whose replies will be cached, and have not been written yet. */
  private runningScripts = 0
  private settingsBytes = 0
  private isClosed = false

  /** Call `configure` next. */
  constructor(client: RespClient, settings: TrackingSettings<RespClient>) {
    this.client = client
    this.settings = settings
    this.tracker = client.principal.service.tracking.open(this)
    this.memory = client.connection.startCall()
  }

  /** Resolves when the reads that follow are covered. */
  configure(settings: TrackingSettings<RespClient>): Promise<void> {
    this.settings.redirect?.endListeners.delete(this.redirectBroken)
    this.settings = settings
    this.isRedirectBroken = false
    settings.redirect?.endListeners.add(this.redirectBroken)
    for (const prefix of settings.prefixes) this.tracker.trackPrefix(prefix)
    const bytes = settings.prefixes.reduce((sum, { length }) => sum + heldChangeBytes + length, 0)
    this.memory.add(bytes - this.settingsBytes)
    this.settingsBytes = bytes
    return this.tracker.ready
  }

  /** Continues with the rights of the connection's new user, who may not read what the previous one cached. */
  changeUser(): void {
    const previous = this.tracker
    this.tracker = this.client.principal.service.tracking.open(this)
    previous.close()
    for (const prefix of this.settings.prefixes) this.tracker.trackPrefix(prefix)
    this.lost()
  }

  close(): void {
    this.isClosed = true
    this.settings.redirect?.endListeners.delete(this.redirectBroken)
    this.tracker.close()
    this.memory.close()
    this.client.tracking = null
  }

  // --- Commands ------------------------------------------------------------------------------------------------------

  /** Called before each command runs, once its reply has a place in the pipeline. */
  starting({ name, args }: RedisRequest): void {
    const isQueuing = this.client.transaction !== null
    if (!isQueuing) this.queued = nothingTouched()
    const touched = this.queued
    touch(touched, name, args)
    if (isQueuing ? name !== 'EXEC' && name !== 'DISCARD' : name === 'MULTI' || name === 'CLIENT') return
    const { mode, isNoLoop } = this.settings
    const isCached = mode === 'default' || (mode !== 'bcast' && this.isException === (mode === 'optin'))
    this.isException = false
    this.queued = nothingTouched()
    if (name === 'DISCARD') return
    if (name === 'EXEC' && this.client.watched.size > 0) touched.mayLeaveShard = true
    const { read, written, isFlush } = touched
    this.lastRead = isCached ? read : []
    const added = this.lastRead.flatMap(key => this.track(key))
    if (isCached && touched.hasScript) this.coverScript()
    // The change reaches this node's watch only after the reply. Until then the client would read its own old value.
    if (isFlush) this.lost()
    else if (!isNoLoop) this.invalidate(written.filter(key => this.isTracked(key)))
    // A revision belongs to one shard, and says nothing about a read that shares its entry with a write.
    if (
      isFlush ||
      // An earlier script may turn out to have read a written key, so that change must not be skipped as the connection's own.
      this.runningScripts > 0 ||
      touched.mayLeaveShard ||
      (read.length > 0 && written.length > 0) ||
      !isOneSlot([...read, ...written])
    )
      return
    const { database } = this.client
    this.expected = {
      command: name === 'EXEC' ? exec.name : name,
      note: revision => {
        for (const each of added) each.seen = revision
        for (const key of written) this.noteOwnWrite(`${database} ${revision} ${key}`)
      },
    }
  }

  private coverScript(): void {
    const release = this.tracker.trackAll()
    this.runningScripts++
    this.client.pipeline.afterResponses(() => {
      this.runningScripts--
      release()
    })
  }

  /** See `Call.onRead`. */
  get onRead(): ((keys: ScriptReads) => void) | undefined {
    return this.runningScripts > 0 ? this.trackReads : undefined
  }

  private readonly trackReads = (keys: ScriptReads): void => {
    if (keys === 'too many') this.lost()
    else for (const key of keys) this.track(key)
  }

  /** Called when the synchronous part of a command has run. */
  started(): void {
    this.expected = null
  }

  /** Invalidations pass a blocked read, so those that concern its reply are repeated behind it. */
  unblocked(): void {
    this.invalidate(this.lastRead.filter(key => !this.tracked.has(key)))
  }

  /** Returns the function that takes the revision of this call, if the call is the command that is starting. */
  calling(command: string): ((revision: number) => void) | undefined {
    const { expected } = this
    this.expected = null
    return expected?.command === command ? expected.note : undefined
  }

  /** Returns the key's entry if it is new. A later read must not raise `seen`, because the first may still be cached. */
  private track(key: string): TrackedKey[] {
    if (this.tracked.has(key)) return []
    const entry: TrackedKey = { seen: 0, database: this.client.database }
    this.tracked.set(key, entry)
    this.tracker.track(key)
    return [entry]
  }

  private isTracked(key: string): boolean {
    return this.tracked.has(key) || this.settings.prefixes.some(prefix => key.startsWith(prefix))
  }

  private noteOwnWrite(name: string): void {
    if (this.ownWrites.has(name)) return
    this.ownWrites.add(name)
    this.memory.add(name.length)
    if (this.ownWrites.size > ownWritesMax) this.takeOwnWrite(this.ownWrites.values().next().value!)
  }

  private takeOwnWrite(name: string): boolean {
    const isOwn = this.ownWrites.delete(name)
    if (isOwn) this.memory.add(-name.length)
    return isOwn
  }

  // --- Invalidations -------------------------------------------------------------------------------------------------

  /** Waits for the commands in flight, because their revisions show which of these changes the client knows already. */
  changed(changes: readonly Change[]): void {
    const held = changes.map(({ key, index, kind, database = 0 }) => ({ key, index, kind, database }))
    const bytes = held.reduce((sum, { key }) => sum + heldChangeBytes + key.length, 0)
    this.memory.add(bytes)
    this.client.pipeline.afterResponses(() => {
      this.memory.add(-bytes)
      const changes = held.filter(({ key, index, kind, database }) => {
        // The connection's own write was reported when it started, unless NOLOOP suppressed it.
        if (this.takeOwnWrite(`${database} ${index} ${key}`) && kind !== 'expire') return false
        const entry = this.tracked.get(key)
        return entry?.database === database ? index > entry.seen : this.isTracked(key)
      })
      this.invalidate(changes.map(({ key }) => key))
    })
    this.flush()
  }

  evicted(keys: readonly string[]): void {
    this.invalidate(keys)
  }

  lost(): void {
    this.tracker.untrackAll()
    this.tracked.clear()
    this.send([{ kind: 'null' }])
    this.flush()
  }

  /** Writes within the caller's increment. The first step runs what waits for replies, which pushes the messages. */
  private flush(): void {
    const { client, settings } = this
    client.pipeline.flushPushed()
    client.pipeline.flushPushed()
    settings.redirect?.pipeline.flushPushed()
  }

  private invalidate(keys: readonly string[]): void {
    if (keys.length === 0) return
    for (const key of keys) if (this.tracked.delete(key)) this.tracker.untrack(key)
    const names = [...new Set(keys)].map(key => bulk(fromLatin1(key)))
    // Redis sends one key per message except with BCAST, and some clients read only the first.
    this.send(this.settings.mode === 'bcast' ? [array(names)] : names.map(name => array([name])))
  }

  /** Sends a message for each list of keys. */
  private send(lists: readonly RedisValue[]): void {
    const { client } = this
    const { redirect } = this.settings
    if (this.isClosed) return
    if (redirect === null) {
      // RESP2 has no form for a message among replies.
      if (client.version === 2) return
      // Without BCAST there is at most one message per read, so large unread replies are no reason to disconnect.
      if (this.settings.mode === 'bcast') client.push(encode(3, lists))
      else client.pipeline.push(encode(3, lists))
      return
    }
    client.pipeline.afterResponses(() => {
      const canReceive = redirect.version === 3 || !redirect.subscriptions.isEmpty
      if (redirect.isEnding || !canReceive || redirect.principal.key !== client.principal.key)
        this.redirectBroken()
      else redirect.push(encode(redirect.version, lists))
    })
  }

  /** A RESP2 client cannot be told, so it is disconnected, which makes it drop its cache. */
  private readonly redirectBroken = (): void => {
    const { client } = this
    const { redirect } = this.settings
    if (this.isClosed || this.isRedirectBroken || redirect === null) return
    this.isRedirectBroken = true
    if (client.version === 2) client.end()
    else client.push(new RespWriter(3).push([text('tracking-redir-broken'), integer(redirect.id)]).finish())
  }
}

function encode(version: RespVersion, lists: readonly RedisValue[]): Buffer {
  const writer = new RespWriter(version)
  for (const keys of lists)
    writer.push(version === 3 ? [invalidateWord, keys] : [messageWord, invalidationChannel, keys])
  return writer.finish()
}

function nothingTouched(): Touched {
  return { read: [], written: [], isFlush: false, hasScript: false, mayLeaveShard: false }
}

const scriptCall = /^EVAL(SHA)?(_RO)?$/

/** Adds the keys of a command. A script counts as a read of the keys that it declares. */
function touch(touched: Touched, name: string, args: readonly Bytes[]): void {
  const add = (list: string[], keys: readonly Bytes[]) => {
    for (const key of keys) if (key.length <= limits.keyBytesMax) list.push(toLatin1(key))
  }
  if (name === 'MULTI' || name === 'EXEC') return
  if (scriptCall.test(name)) {
    touched.mayLeaveShard = touched.hasScript = true
    const keys = args.length < 2 ? [] : args.slice(2, 2 + Math.max(0, parseSafeInteger(args[1]!) ?? 0))
    add(touched.read, keys)
    return
  }
  const command = commands.get(name)
  if (command?.redis === undefined || name === 'MOVE' || name === 'COPY') touched.mayLeaveShard = true
  if (command?.redis === undefined || args.length < command.arity.min) return
  if (name === 'FLUSHALL' || name === 'FLUSHDB') touched.isFlush = true
  try {
    const keys = keysOf(command, args)
    if (keys.length > 1 && !isOneSlot(keys.map(toLatin1))) touched.mayLeaveShard = true
    if (command.access === 'read') add(touched.read, keys)
    // The other keys of these commands are only sources.
    else
      add(
        touched.written,
        command.across === 'stored' || command.across === 'updated' ? keys.slice(0, 1) : keys,
      )
  } catch (error) {
    // The command is malformed, which it reports when it runs.
    if (!hasCode(error)) throw error
  }
}

function isOneSlot(keys: readonly string[]): boolean {
  if (keys.length <= 1) return keys.length === 1
  const slot = slotOf(fromLatin1(keys[0]!))
  return keys.every(key => slotOf(fromLatin1(key)) === slot)
}
