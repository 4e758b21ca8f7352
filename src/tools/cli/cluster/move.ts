/** `move` and `unpin`: manual placement. */
import { pinJson } from '../../../base/api/json/status.ts'
import { shardCountMax } from '../../../base/api/slot.ts'
import { fetchStatus } from '../core/calls.ts'
import { clusterSubcommand } from '../core/connection.ts'
import { printResult } from '../core/print.ts'
import { exitCodes, UsageError } from '../core/shell.ts'
import { integerOf } from '../streams/streams.ts'
import { exitCodeAfter, followChange } from './follow-change.ts'

const shardOf = (text: string) => integerOf(text, 'shard', 0, shardCountMax - 1)

export const moveSubcommand = clusterSubcommand({
  path: ['move'],
  summary: 'Move a replica or the leader of a shard to a node, and pin it there',
  positionals: [
    { name: 'shard', kind: 'required', describe: 'The shard, as shown by shards' },
    { name: 'to', kind: 'required', describe: 'The ID of the destination node' },
  ],
  options: {
    from: {
      kind: 'text',
      describe: 'The node that gives up its replica. All replicas of the shard are then pinned',
    },
    leader: { kind: 'boolean', describe: 'Move the leadership, with a replica if the node has none' },
  },
  examples: [
    ['move 7 node4 --from node1', 'moves the replica of shard 7 from node1 to node4'],
    ['move 7 node2 --leader', 'node2 leads shard 7 whenever it can'],
  ],
  notes: 'Balancing works around a pin until "unpin". Ctrl-C stops the progress display; the move continues.',
  async run(nodes, input, shell) {
    const [givenId, toNodeId] = [shardOf(input.positionals[0]!), input.positionals[1]!]
    const role = input.options.leader === true ? 'leader' : 'replica'
    const fromNodeId = String(input.options.from ?? '')
    await nodes.admin('moveShard', { shardId: givenId, role, toNodeId, fromNodeId })
    let pins: Record<string, unknown>[] = []
    let shardId = givenId
    let count: number | null = null
    const unfinished = await followChange(nodes, input, shell, {
      label: `shard ${shardId} to ${toNodeId}`,
      unit: role,
      progressOf(status) {
        // After a doubling, the children have the pin. This follows the first of them.
        count ??= status.shards.length
        shardId = givenId * Math.max(1, status.shards.length / count)
        const ofShard = status.pins.filter(pin => pin.shardId === shardId)
        const pin = ofShard.find(each => each.nodeId === toNodeId && each.role === role)
        pins = ofShard.map(pinJson)
        return pin === undefined ? null : { done: Number(pin.state === 'placed'), total: 1 }
      },
    })
    const outcome = `${toNodeId} ${role === 'leader' ? 'leads' : 'has a replica of'} shard ${shardId}`
    printResult(
      input,
      shell,
      { shard_id: shardId, pins, complete: unfinished === null },
      unfinished ?? `${outcome}; "roundhouse unpin ${shardId}" returns the shard to balancing`,
    )
    return exitCodeAfter(unfinished, shell)
  },
})

export const unpinSubcommand = clusterSubcommand({
  path: ['unpin'],
  summary: 'Return a moved shard to automatic balancing',
  positionals: [{ name: 'shard', kind: 'optional', describe: 'The shard, as shown by status' }],
  options: { all: { kind: 'boolean', describe: 'Unpin all shards' } },
  examples: [['unpin 7', 'its replicas and leader stay where they are unless the balance needs them']],
  async run(nodes, input, shell) {
    const [text] = input.positionals
    const all = input.options.all === true
    if (all === (text !== undefined)) throw new UsageError(['specify either a shard or --all'])
    const shardId = text === undefined ? undefined : shardOf(text)
    const removed = (await fetchStatus(nodes)).pins.filter(pin => all || pin.shardId === shardId)
    await nodes.admin('unpinShard', { shardId, all })
    const outcome = all ? 'no shard is pinned' : `shard ${shardId} is not pinned`
    printResult(
      input,
      shell,
      { removed: removed.map(pinJson) },
      `${outcome}${removed.length > 0 ? ' any longer' : ''}`,
    )
    return exitCodes.done
  },
})
