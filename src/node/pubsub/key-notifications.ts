import { hasCode } from '../../errors.ts'
import type { Change } from '../../keyspace/watch/changes.ts'
import { type Bytes, emptyBytes, toLatin1 } from '../../lib/bytes.ts'
import { type Clock, sleep } from '../../lib/clock.ts'
import type { KeyNotificationService } from '../ports.ts'
import type { OpenWatch, WatchService } from '../watch/ports.ts'
import type { Channels } from './channels.ts'

/**
 * Redis's keyspace notifications: `__keyspace@0__:KEY` tells what was done to a key, `__keyevent@0__:EVENT` to which keys
 * it was. While anybody at this node listens to such a channel, the node watches all keys, once for all of them; otherwise
 * it does nothing. Like any message of a channel, one comes at most once: what a watch can't go on with is lost.
 */
export interface KeyNotificationsOptions {
  readonly watches: WatchService
  readonly clock: Clock
  readonly channels: Pick<Channels, 'hearsOfKeys' | 'notify'>
  /** Somebody listens, where nobody did. */
  readonly onBegin: () => void
}

const ofKey = '__keyspace@0__:'
const ofEvent = '__keyevent@0__:'

const everything = { key: null, prefix: emptyBytes, from: null, isLenient: true } as const
/** Of one read; a watch gives whole entries. */
const readBytes = 64 * 1024
/** After that a watch ends that nobody needs any more. */
const lookMs = 1_000
const retryMs = 500
/** How long a subscriber waits at most, and how often it is seen whether it still has to. */
const settleMs = { max: 2_000, poll: 3 }

/** The key that a message is about, a char a byte; null: it is no notification. */
export function notifiedKey(channel: string, message: Bytes): string | null {
  if (channel.startsWith(ofKey)) return channel.slice(ofKey.length)
  return channel.startsWith(ofEvent) ? toLatin1(message) : null
}

export class KeyNotifications implements KeyNotificationService {
  private readonly options: KeyNotificationsOptions
  /** Those that wait to become listeners. */
  private coming = 0
  private isRunning = false
  private watch: OpenWatch | null = null

  constructor(options: KeyNotificationsOptions) {
    this.options = options
  }

  get areWanted(): boolean {
    return this.coming > 0 || this.options.channels.hearsOfKeys
  }

  async join<Result>(subscribe: () => Result): Promise<Result> {
    this.coming++
    try {
      if (!this.isRunning) void this.run()
      await this.catchUp()
      return subscribe()
    } finally {
      this.coming--
    }
  }

  /** Resolves when everybody has heard of what was acknowledged before the call. */
  private async catchUp(): Promise<void> {
    const { watches, clock } = this.options
    const untilMs = clock.now() + settleMs.max
    try {
      const now = await watches.open(everything)
      const places = now.cursor
      now.close()
      while (!this.isPast(places) && clock.now() < untilMs) await sleep(clock, settleMs.poll)
    } catch (error) {
      // What can't be watched now is tried again and again.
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
          const found = await this.watch.next(readBytes, lookMs)
          if (found.kind === 'idle') continue
          for (const change of found.changes) this.notify(change)
          // After a stall there may be a million: the node has other things to do as well.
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

  private notify({ key, kind, events = kind === 'expire' ? 'expired' : '' }: Change): void {
    if (events === '') return
    const { channels } = this.options
    for (const event of events.split(' ')) {
      channels.notify(ofKey + key, event)
      channels.notify(ofEvent + event, key)
    }
  }
}
