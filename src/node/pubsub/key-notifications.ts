import { isDatabase } from '../../api/databases.ts'
import { hasCode } from '../../errors.ts'
import type { Change } from '../../keyspace/watch/changes.ts'
import { type Bytes, emptyBytes, toLatin1 } from '../../lib/bytes.ts'
import { type Clock, sleep } from '../../lib/clock.ts'
import type { OpenWatch, WatchService } from '../watch/ports.ts'
import type { Channels } from './channels.ts'
import type { KeyNotificationService } from './ports.ts'

/**
 * Redis's keyspace notifications: `__keyspace@N__:KEY` reports the events of a key in database N, and `__keyevent@N__:EVENT` the
 * keys of an event. While a client of this node subscribes to such a channel, the node runs one shared watch on all keys. Like any
 * message, a notification is delivered at most once: changes that the watch falls too far behind on are lost.
 */
export interface KeyNotificationsOptions {
  readonly watches: WatchService
  readonly clock: Clock
  readonly channels: Pick<Channels, 'hasKeyspaceSubscribers' | 'notify'>
  /** Called when the first subscriber arrives. */
  readonly onBegin: () => void
}

const notificationPrefix = /^__key(space|event)@(0|[1-9]\d?)__:/

const everything = { key: null, prefix: emptyBytes, database: 'all', from: null, isLenient: true } as const
/** The approximate size of one read; a watch returns whole entries. */
const readBytes = 64 * 1024
/** How often an idle watch checks whether it still has subscribers. */
const idleCheckMs = 1_000
const retryMs = 500
/** The longest time that a new subscriber waits for the watch to catch up, and the polling interval. */
const settleMs = { max: 2_000, poll: 3 }

/** The key that a notification is about, one character per byte, or null for other messages. */
export function notifiedKey(channel: string, message: Bytes): { database: number; key: string } | null {
  const found = notificationPrefix.exec(channel)
  if (found === null || !isDatabase(Number(found[2]))) return null
  return {
    database: Number(found[2]),
    key: found[1] === 'space' ? channel.slice(found[0].length) : toLatin1(message),
  }
}

export class KeyNotifications implements KeyNotificationService {
  private readonly options: KeyNotificationsOptions
  /** The number of clients that are waiting to subscribe. */
  private joining = 0
  private isRunning = false
  private watch: OpenWatch | null = null

  constructor(options: KeyNotificationsOptions) {
    this.options = options
  }

  get areWanted(): boolean {
    return this.joining > 0 || this.options.channels.hasKeyspaceSubscribers
  }

  async join<Result>(subscribe: () => Result): Promise<Result> {
    this.joining++
    try {
      if (!this.isRunning) void this.run()
      await this.catchUp()
      return subscribe()
    } finally {
      this.joining--
    }
  }

  /** Resolves when the subscribers have been notified of every change acknowledged before the call. */
  private async catchUp(): Promise<void> {
    const { watches, clock } = this.options
    const untilMs = clock.now() + settleMs.max
    try {
      const now = await watches.open(everything)
      const places = now.cursor
      now.close()
      while (!this.isPast(places) && clock.now() < untilMs) await sleep(clock, settleMs.poll)
    } catch (error) {
      // `run` keeps retrying a watch that cannot be opened now.
      if (!hasCode(error)) throw error
    }
  }

  private isPast(places: ReadonlyMap<number, number>): boolean {
    if (this.watch === null) return false
    const { cursor } = this.watch
    return [...places].every(([shard, place]) => cursor.get(shard)! >= place)
  }

  private async run(): Promise<void> {
    const { watches, clock, onBegin } = this.options
    this.isRunning = true
    onBegin()
    while (this.areWanted) {
      try {
        this.watch = await watches.open(everything)
        while (this.areWanted) {
          const found = await this.watch.next(readBytes, idleCheckMs)
          if (found.kind === 'idle') continue
          for (const change of found.changes) this.notify(change)
          // A stall can leave a large backlog, so the loop yields to other work.
          await sleep(clock, 0)
        }
      } catch (error) {
        if (!hasCode(error)) throw error
        if (error.code === 'SHUTTING_DOWN') break
        if (error.code !== 'COMPACTED') await sleep(clock, retryMs)
      } finally {
        this.watch?.close()
        this.watch = null
      }
    }
    this.isRunning = false
  }

  private notify({ key, database = 0, kind, events = kind === 'expire' ? 'expired' : '' }: Change): void {
    if (events === '') return
    const { channels } = this.options
    for (const event of events.split(' ')) {
      channels.notify(`__keyspace@${database}__:${key}`, event)
      channels.notify(`__keyevent@${database}__:${event}`, key)
    }
  }
}
