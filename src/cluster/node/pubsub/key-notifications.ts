import { isDatabase } from '../../../base/api/databases.ts'
import { hasCode } from '../../../base/errors.ts'
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { pollUntil } from '../../../base/lib/clock.ts'
import { incrementsOf } from '../../../base/lib/fan-out.ts'
import { turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import type { Change } from '../../../core/keyspace/watch/changes.ts'
import { Component } from '../part.ts'
import { type AllKeysOptions, AllKeysWatch } from '../watch/all-keys-watch.ts'
import type { Channels } from './channels.ts'
import { isKeyspaceChannel } from './subscribers.ts'

/**
 * Redis's keyspace notifications: `__keyspace@N__:KEY` reports the events of a key in database N, and `__keyevent@N__:EVENT` the
 * keys of an event. While a client of this node subscribes to such a channel, the node runs one shared watch on all keys. The shards
 * wait for that watch (watch/retention.ts). Like any message, a notification is delivered at most once.
 *
 * A setting that enables them, as in Redis, would apply to only one node and be lost on restart.
 */
export interface KeyNotificationsOptions extends AllKeysOptions {
  readonly channels: Pick<Channels, 'hasKeyspaceSubscribers' | 'notify'>
}

const notificationPrefix = /^__key(space|event)@(0|[1-9]\d?)__:/

/** The longest time that a new subscriber waits for the watch to catch up, and the polling interval. */
const settleMs = { max: 2_000, poll: 3 }

/** The key that a notification is about, one character per byte, or null for other messages. */
export function notifiedKey(channel: string, message: Bytes): { database: number; key: string } | null {
  if (!isKeyspaceChannel(channel)) return null
  const found = notificationPrefix.exec(channel)
  if (found === null || !isDatabase(Number(found[2]))) return null
  return {
    database: Number(found[2]),
    key: found[1] === 'space' ? channel.slice(found[0].length) : toLatin1(message),
  }
}

export class KeyNotifications extends Component<KeyNotificationsOptions> {
  /** The number of clients that are waiting to subscribe. */
  private joining = 0
  private readonly watch = new AllKeysWatch({ ...this.options, isLenient: true })

  /**
   * Calls `subscribe` once the existing subscribers have been notified of all earlier changes. The new subscriber receives
   * every change made after the promise resolves, and none that was acknowledged before the call.
   */
  async join<Result>(subscribe: () => Result | Promise<Result>): Promise<Result> {
    this.joining++
    try {
      if (!this.watch.isRunning) this.start()
      await this.catchUp()
      return await subscribe()
    } finally {
      this.joining--
    }
  }

  /** Resolves when the subscribers have been notified of every change acknowledged before the call. */
  private async catchUp(): Promise<void> {
    const { clock } = this.options
    const untilMs = clock.now() + settleMs.max
    try {
      const positions = await this.watch.leaderPositions()
      await pollUntil(clock, () => this.watch.hasReached(positions), untilMs - clock.now(), settleMs.poll)
    } catch (error) {
      // The shared watch keeps retrying a watch that cannot be opened now.
      if (!hasCode(error)) throw error
    }
  }

  private start(): void {
    let isShuttingDown = false
    void this.watch.run({
      isWanted: () => (this.joining > 0 || this.options.channels.hasKeyspaceSubscribers) && !isShuttingDown,
      changed: changes => this.notify(changes),
      failed: code => {
        isShuttingDown = code === 'SHUTTING_DOWN'
      },
    })
  }

  private async notify(changes: readonly Change[]): Promise<void> {
    const { channels, clock } = this.options
    const budget = turnBudgetOf(clock)
    for (const part of incrementsOf(changes)) {
      if (budget.isSpent) await budget.pause('sending keyspace notifications')
      await channels.notify(part.flatMap(notificationsOf))
    }
  }
}

function notificationsOf(change: Change): (readonly [channel: string, message: string])[] {
  const { key, database = 0, kind, events = kind === 'expire' ? 'expired' : '' } = change
  if (events === '') return []
  return events
    .split(' ')
    .flatMap(event => [
      [`__keyspace@${database}__:${key}`, event] as const,
      [`__keyevent@${database}__:${event}`, key] as const,
    ])
}
