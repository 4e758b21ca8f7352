/**
 * Sends the clients of the cluster port to other nodes before this one stops. The port stays open meanwhile, because clients
 * fetch the new map from the node that has redirected them, over a new connection.
 *
 *  1. The map gives this node's slots to others. Clients that asked for maintenance notifications get SMIGRATED, which also
 *     moves an idle client. Their commands are still served: node-redis follows MOVED by closing the connection with all
 *     its commands in flight, whereas after SMIGRATED it waits for them.
 *  2. Commands get MOVED, including those that are blocked. Subscribers of shard channels get `sunsubscribe`, as in Redis.
 */
import { slotOf } from '../../base/api/slot.ts'
import { fromLatin1 } from '../../base/lib/bytes.ts'
import { type Clock, sleep } from '../../base/lib/clock.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import type { RespClient } from './client.ts'
import { hostFor, movedError } from './cluster-commands.ts'
import { type ClusterMap, freshMs, type MapNode, rangesText } from './cluster-map.ts'
import { endSharded } from './pubsub-commands.ts'
import { array, integer, text } from './values.ts'
import { RespWriter } from './writer.ts'

/** The longest waits for clients to disconnect after each step. */
const notifiedMsMax = 500
const redirectedMsMax = 1_000
const pollMs = 10

export async function redirectClients(
  map: ClusterMap,
  all: ReadonlyMap<number, RespClient>,
  clock: Clock,
): Promise<void> {
  const clients = () => [...all.values()].filter(({ mode }) => mode === 'cluster')
  const waitUntil = async (isDone: () => boolean, msMax: number) => {
    const untilMs = clock.now() + msMax
    while (!isDone() && clock.now() < untilMs) await sleep(clock, pollMs)
  }
  if (clients().length === 0) return
  // An older map of another node would send clients back here.
  await sleep(clock, freshMs)
  map.leave('announcing')
  const nodes = map.all()
  if (!nodes.slice(1).some(({ ranges }) => ranges.length > 0)) return
  // A client ignores a number that it has seen, even from another node.
  const sequence = Math.floor(clock.wall())
  const notified = clients().filter(client => announce(client, nodes, sequence))
  await waitUntil(() => notified.every(({ isEnding }) => isEnding), notifiedMsMax)
  map.leave('redirecting')
  for (const client of clients()) redirect(client, map, clock)
  await waitUntil(() => clients().length === 0, redirectedMsMax)
}

/** Names the owners of all slots, because the client's map may give this node any of them. Returns whether it did. */
function announce(client: RespClient, [self, ...others]: readonly MapNode[], sequence: number): boolean {
  const owners = others.filter(({ ranges }) => ranges.length > 0)
  // Clients split these addresses at the first colon.
  const hasIpv6 = [self!, ...owners].some(node => hostFor(client, node).includes(':'))
  if (!client.wantsMaintenancePushes || client.version !== 3 || hasIpv6) return false
  const addressOf = (node: MapNode) => text(`${hostFor(client, node)}:${node.port}`)
  const moves = owners.map(node => array([addressOf(self!), addressOf(node), text(rangesText(node).join())]))
  client.push(new RespWriter(3).push([text('SMIGRATED'), integer(sequence), array(moves)]).finish())
  return true
}

function redirect(client: RespClient, map: ClusterMap, clock: Clock): void {
  const { lastSlot, subscriptions } = client
  // WAIT and WAITAOF block too, but have no key.
  const isBlockedOnKey = client.isBlocked && !client.lastCommand.startsWith('WAIT')
  const owner = lastSlot === null || !isBlockedOnKey ? null : map.elsewhere(lastSlot)
  if (owner !== null) client.unblock(movedError(client, lastSlot!, owner))
  if (subscriptions.count('sharded') === 0) return
  const hasMoved = (name: string) => map.elsewhere(slotOf(fromLatin1(name))) !== null
  void turnBudgetOf(clock).run('unsubscribing from channels', endSharded(client, hasMoved))
}
