/**
 * Moves the shard channel subscriptions of ioredis along with their slots. Any node can deliver any channel, so the subscriptions of other
 * clients stay where they are, and miss nothing. But whenever ioredis fetches the map, it subscribes at the slot's new node, and expects
 * the old node to end the earlier subscription. Therefore only the slot's current node delivers to ioredis (subscriptions.ts), and the old
 * node makes the client move.
 */
import { shardOfSlot, slotOf } from '../../base/api/slot.ts'
import { fromLatin1 } from '../../base/lib/bytes.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import type { RespClient } from './client.ts'
import type { ClusterMap } from './cluster-map.ts'
import { endSharded } from './pubsub-commands.ts'
import { isRecentIoredis } from './redirects.ts'
import { bulk, integer, text } from './values.ts'
import { RespWriter } from './writer.ts'

export const movedSubscriberLimits = {
  checkMs: 250,
  /** The other nodes show a change at most this much later than this one, unless they are cut off. */
  agreedMs: 2_000,
} as const

/** Checks periodically, and returns the function that stops it. */
export function moveSubscribers(
  map: ClusterMap,
  all: ReadonlyMap<number, RespClient>,
  clock: Clock,
): () => void {
  let checked = ''
  const check = () => {
    cancel = clock.after(movedSubscriberLimits.checkMs, check)
    const clients = [...all.values()].filter(({ mode }) => mode === 'cluster')
    if (clients.length === 0) return
    // Reading the map keeps it current, so all nodes that have clients show a change at about the same time.
    const expected = map.expectedShards()
    const [shards, state] = [new Set(expected), `${map.shardCount} ${expected}`]
    const hasMoved = (name: string) => !shards.has(shardOfSlot(slotOf(fromLatin1(name)), map.shardCount))
    for (const client of clients) {
      const { subscriptions } = client
      if (!subscriptions.followsSlots || (state === checked && !subscriptions.hasForeignChannel)) continue
      subscriptions.hasForeignChannel = false
      move(client, hasMoved, clock)
    }
    checked = state
  }
  let cancel = clock.after(movedSubscriberLimits.checkMs, check)
  return () => cancel()
}

function move(client: RespClient, hasMoved: (name: string) => boolean, clock: Clock): void {
  const { subscriptions } = client
  const name = [...subscriptions.names('sharded')].find(hasMoved)
  if (name === undefined) return
  const isNotified = isRecentIoredis(client.library)
  if (isNotified) void turnBudgetOf(clock).run('unsubscribing from channels', endSharded(client, hasMoved))
  // The client may fetch the map from a node that does not show the change yet, and it subscribes again only if the map has changed. So it
  // is made to fetch the map once more, when all nodes agree.
  clock.after(movedSubscriberLimits.agreedMs, () => {
    if (client.isEnding) return
    // Older versions of ioredis fetch the map only when the connection closes. In RESP2, only a subscriber can be notified.
    if (!isNotified || (client.version === 2 && subscriptions.isEmpty)) return client.end()
    if (subscriptions.names('sharded').has(name)) return
    const words = [text('sunsubscribe'), bulk(fromLatin1(name)), integer(subscriptions.count('sharded'))]
    client.push(new RespWriter(client.version).push(words).finish())
  })
}
